package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"

	kubewatch "github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// outage is an API server with one namespace and one pod, which was created during an outage. It has no
// streaming lists.
type outage struct {
	mu   sync.Mutex
	down chan struct{} // closed while it refuses connections
	pod  bool
}

func (o *outage) begin() {
	o.mu.Lock()
	defer o.mu.Unlock()
	close(o.down)
}

func (o *outage) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.down, o.pod = make(chan struct{}), true
}

// RoundTrip implements http.RoundTripper.
func (o *outage) RoundTrip(r *http.Request) (*http.Response, error) {
	o.mu.Lock()
	down, pod := o.down, o.pod
	o.mu.Unlock()
	select {
	case <-down:
		return nil, syscall.ECONNREFUSED
	default:
	}
	const (
		namespace = `{"apiVersion":"meta.k8s.io/v1","kind":"PartialObjectMetadata","metadata":{"name":"shop","resourceVersion":"1"}}`
		late      = `{"apiVersion":"v1","kind":"Pod","metadata":{"namespace":"shop","name":"late","uid":"late","resourceVersion":"2"}}`
	)
	query, status := r.URL.Query(), http.StatusOK
	var body io.Reader
	switch pods := strings.HasSuffix(r.URL.Path, "/pods"); {
	case query.Get("sendInitialEvents") != "":
		status = http.StatusUnprocessableEntity
		body = strings.NewReader(`{"apiVersion":"v1","kind":"Status","status":"Failure","reason":"Invalid","code":422}`)
	case query.Get("watch") != "":
		events := io.Reader(strings.NewReader(""))
		if pods && pod && query.Get("resourceVersion") == "1" {
			events = strings.NewReader(fmt.Sprintf(`{"type":"ADDED","object":%s}`, late))
		}
		body = io.MultiReader(events, untilEnd{r.Context().Done(), down})
	case pods:
		body = strings.NewReader(`{"apiVersion":"v1","kind":"PodList","metadata":{"resourceVersion":"1"},"items":[]}`)
	default:
		body = strings.NewReader(fmt.Sprintf(`{"apiVersion":"meta.k8s.io/v1","kind":"PartialObjectMetadataList","metadata":{"resourceVersion":"1"},"items":[%s]}`, namespace))
	}
	return &http.Response{
		StatusCode: status, Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(body), Request: r,
	}, nil
}

// untilEnd is the rest of a watch's response body, which has no events.
type untilEnd struct{ canceled, down <-chan struct{} }

// Read implements io.Reader.
func (u untilEnd) Read([]byte) (int, error) {
	select {
	case <-u.canceled:
	case <-u.down:
	}
	return 0, io.EOF
}

// However long the API server was unavailable, a pod is known within seconds after it recovers, which is as long as an
// ADD waits.
func TestPodAfterLongOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := &outage{down: make(chan struct{})}
		config, client := &rest.Config{Host: "http://api", QPS: -1}, &http.Client{Transport: api}
		pods, err := kubernetes.NewForConfigAndClient(config, client)
		if err != nil {
			t.Fatal(err)
		}
		namespaces, err := metadata.NewForConfigAndClient(config, client)
		if err != nil {
			t.Fatal(err)
		}
		source, err := New(Config{Client: pods, Namespaces: namespaces, Node: "node1", Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- source.Run(ctx, func(context.Context, model.Workload) {}) }()
		time.Sleep(time.Minute)
		if _, known := source.Pods(); !known {
			t.Fatal("the pods are not known before the outage")
		}
		api.begin()
		time.Sleep(10 * time.Minute)
		waiting, stop := context.WithTimeout(ctx, time.Second)
		if _, err := source.Lookup(waiting, "shop", "late", "late"); err == nil || !strings.HasSuffix(err.Error(), "the registrar cannot watch pods in the Kubernetes API: connection refused") {
			t.Errorf("during the outage: %v", err)
		}
		stop()
		api.end()
		begin := time.Now()
		if _, err := source.Lookup(ctx, "shop", "late", "late"); err != nil {
			t.Error(err)
		}
		if took := time.Since(begin); took > kubewatch.MaxRetryDelay {
			t.Errorf("the pod is known after %s, want at most %s", took, kubewatch.MaxRetryDelay)
		}
		time.Sleep(kubewatch.MaxRetryDelay)
		waiting, stop = context.WithTimeout(ctx, time.Second)
		if _, err := source.Lookup(waiting, "shop", "none", "none"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("after the outage: %v", err)
		}
		stop()
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
