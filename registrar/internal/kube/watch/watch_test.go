package watch

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	apiwatch "k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

// The observer sees each kind of failure once in a row, so an outage does not hide a later permission
// error. An expired resource version goes to the reflector instead.
func TestWithRetry(t *testing.T) {
	t.Parallel()
	refused, expired := syscall.ECONNREFUSED, apierrors.NewResourceExpired("too old")
	forbidden := apierrors.NewForbidden(schema.GroupResource{Resource: "pods"}, "", errors.New("no role"))
	for _, tt := range []struct {
		responses, observed []error
		returned            error
	}{
		{responses: []error{nil}, observed: []error{nil}},
		{responses: []error{refused, refused, forbidden, forbidden, nil}, observed: []error{refused, forbidden, nil}},
		{responses: []error{refused, expired}, observed: []error{refused}, returned: expired},
	} {
		synctest.Test(t, func(t *testing.T) {
			pending := tt.responses
			var observed []error
			source := WithRetry(&cache.ListWatch{WatchFuncWithContext: func(context.Context, metav1.ListOptions) (apiwatch.Interface, error) {
				err := pending[0]
				pending = pending[1:]
				return apiwatch.NewFake(), err
			}}, func(_ context.Context, err error) { observed = append(observed, err) })
			_, err := source.WatchWithContext(t.Context(), metav1.ListOptions{})
			if !errors.Is(err, tt.returned) || !slices.Equal(observed, tt.observed) {
				t.Errorf("%v: returned %v and observed %v; want %v and %v", tt.responses, err, observed, tt.returned, tt.observed)
			}
		})
	}
}

// A load balancer that closes each connection is an outage, although the client reports only an empty watch.
func TestClosedConnectionIsFailure(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	t.Cleanup(server.Close)
	client := kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL}).CoreV1().RESTClient()
	requests := &cache.ListWatch{WatchFuncWithContext: func(ctx context.Context, _ metav1.ListOptions) (apiwatch.Interface, error) {
		return client.Get().Resource("services").MaxRetries(0).Watch(ctx)
	}}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var observed error
	w, _ := WithRetry(requests, func(_ context.Context, err error) {
		observed = err
		cancel()
	}).WatchWithContext(ctx, metav1.ListOptions{})
	if w.Stop(); observed == nil {
		t.Error("the observer was told that the watch works")
	}
}
