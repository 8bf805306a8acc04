// Package watch lists and watches Kubernetes objects, and reconnects within seconds after an outage of the
// API server. The default backoff of client-go grows to a minute. For that long after an outage, new pods
// could not join the mesh, because ADD waits only for seconds, and terminated pods would still get requests.
package watch

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"reflect"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	apiwatch "k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// The delay before a reconnect doubles from minRetryDelay to MaxRetryDelay, with jitter.
const (
	minRetryDelay = 100 * time.Millisecond
	MaxRetryDelay = 5 * time.Second
)

// Observer receives the result of a request to the API server: nil or the error. It does not receive errors
// that the reflector handles by sending a different request.
type Observer func(ctx context.Context, err error)

// Resource returns an informer's source for all objects of a resource in a namespace. Failures go to the
// log of client-go.
func Resource(client cache.Getter, resource, namespace string) *cache.ListWatch {
	return Selected(client, resource, namespace, fields.Everything())
}

// Selected is like Resource for the objects that a field selector matches.
func Selected(client cache.Getter, resource, namespace string, selector fields.Selector) *cache.ListWatch {
	return withLoggedRetry(cache.NewListWatchFromClient(client, resource, namespace, selector), resource)
}

// Labeled is like Resource for the objects that a label selector matches.
func Labeled(client cache.Getter, resource, namespace, selector string) *cache.ListWatch {
	return withLoggedRetry(cache.NewFilteredListWatchFromClient(client, resource, namespace, func(o *metav1.ListOptions) { o.LabelSelector = selector }), resource)
}

func withLoggedRetry(requests *cache.ListWatch, resource string) *cache.ListWatch {
	return WithRetry(requests, func(ctx context.Context, err error) {
		// Like a reflector, do not log that the API server is down or overloaded.
		if err != nil && ctx.Err() == nil && !utilnet.IsConnectionRefused(err) && !apierrors.IsTooManyRequests(err) {
			utilruntime.HandleErrorWithContext(ctx, err, "Failed to watch", "resource", resource)
		}
	})
}

// PreferProtobuf returns a client whose requests ask for protobuf, which only built-in resources support. The typed
// clients do this themselves. A full EndpointSlice has about half the size of its JSON, and is faster to decode.
func PreferProtobuf(client cache.Getter) cache.Getter { return protobufGetter{client} }

type protobufGetter struct{ client cache.Getter }

// Get implements cache.Getter.
func (g protobufGetter) Get() *rest.Request { return g.client.Get().UseProtobufAsDefault() }

// WithRetry returns an informer's source that retries failed watch requests itself, because an informer's
// backoff is not configurable. observe receives every successful watch request, and each failure that is of
// a different kind than the one before.
func WithRetry(requests *cache.ListWatch, observe Observer) *cache.ListWatch {
	return &cache.ListWatch{
		ListWithContextFunc: requests.ListWithContext,
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (apiwatch.Interface, error) {
			var last error
			for delay := minRetryDelay; ; delay = min(2*delay, MaxRetryDelay) {
				w, err := openWatch(ctx, requests, o)
				if needsDifferentRequest(err) {
					return w, err
				}
				if err == nil || last == nil || !isSameKind(err, last) {
					observe(ctx, err)
				}
				if err == nil {
					return w, nil
				}
				last = err
				if !sleep.For(ctx, delay/2+rand.N(delay/2)) { //nolint:gosec // jitter spreads the nodes' requests
					// The informer stops this watch immediately. After an error, it would still send a list request.
					return apiwatch.NewFake(), nil
				}
			}
		},
	}
}

// openWatch fails if the connection was closed without a response, as by a load balancer that has no API server left. The
// client returns an empty watch instead of an error in that case, so the outage would never be noticed.
func openWatch(ctx context.Context, requests *cache.ListWatch, o metav1.ListOptions) (apiwatch.Interface, error) {
	w, err := requests.WatchWithContext(ctx, o)
	if err == nil && reflect.TypeOf(w) == reflect.TypeOf(apiwatch.NewEmptyWatch()) {
		return nil, errors.New("the connection to the API server was closed or timed out before a response")
	}
	return w, err
}

func isSameKind(a, b error) bool {
	return apierrors.ReasonForError(a) == apierrors.ReasonForError(b) && utilnet.IsConnectionRefused(a) == utilnet.IsConnectionRefused(b)
}

// NewReflector returns a reflector for a store that needs complete lists and their resource versions, which
// an informer hides. observe receives the result of every list and watch request.
func NewReflector(name string, requests *cache.ListWatch, example runtime.Object, store cache.ReflectorStore, observe Observer) *cache.Reflector {
	report := func(ctx context.Context, err error) {
		if !needsDifferentRequest(err) {
			observe(ctx, err)
		}
	}
	source := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			list, err := requests.ListWithContext(ctx, o)
			report(ctx, err)
			return list, err
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (apiwatch.Interface, error) {
			w, err := openWatch(ctx, requests, o)
			report(ctx, err)
			return w, err
		},
	}
	return cache.NewReflectorWithOptions(source, example, store, cache.ReflectorOptions{
		Name:    name,
		Backoff: &wait.Backoff{Duration: minRetryDelay, Factor: 2, Jitter: 1, Steps: 10, Cap: MaxRetryDelay},
	})
}

// DescribeFailure returns the error of a request for a resource as an operator should read it, or nil if err is nil.
// clusterRole is the role that allows the request.
func DescribeFailure(resource, clusterRole string, err error) error {
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err // without the long URL
	}
	switch {
	case err == nil:
		return nil
	case apierrors.IsForbidden(err):
		return fmt.Errorf("watch %s: %w: %w", resource, err, model.Fix("apply the ClusterRole "+clusterRole+" of this version"))
	}
	return fmt.Errorf("watch %s: %w", resource, err)
}

// needsDifferentRequest reports whether the reflector handles err by changing its request: the resource
// version is too old or too new, or the server does not support streaming lists.
func needsDifferentRequest(err error) bool {
	return apierrors.IsResourceExpired(err) || apierrors.IsGone(err) || apierrors.IsTimeout(err) || apierrors.IsBadRequest(err) || apierrors.IsInvalid(err)
}
