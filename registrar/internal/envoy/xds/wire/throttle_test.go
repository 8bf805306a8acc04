package wire_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A pod's delay holds only its own requests, whatever their headers. It applies to open connections, and keeps a body intact.
func TestWirePodDelay(t *testing.T) {
	t.Parallel()
	const delayed, bodyBytes = "http.out_http.fault.delays_injected", 8 << 20
	m := newKubeMesh(t, false)
	server, at := m.addUnnamedPod("server", "web"), m.clusterIP(1, httpPort)
	server.ServeHTTP(t, ":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		_, _ = fmt.Fprint(w, n)
	}))
	m.setKubePort(at, "web", m.endpointAt(server, 8080))
	pod := m.addUnnamedPod("flood", "flood")
	flood, neighbor := pod.Client(t, at.String(), false), m.addUnnamedPod("neighbor", "neighbor").Client(t, at.String(), false)
	upload := func(c *http.Client, wantDelayed int64) {
		t.Helper()
		got := m.sendRequest(c, "web", func(r *http.Request) {
			r.Method, r.Body = http.MethodPost, io.NopCloser(strings.NewReader(strings.Repeat("x", bodyBytes)))
			r.Header.Set("X-Envoy-Downstream-Service-Cluster", "invented")
		})
		if count := m.envoy.Stat(delayed); got.body != fmt.Sprint(bodyBytes) || count != wantDelayed {
			t.Fatalf("got %d %q with %d delays, want %d", got.status, got.body, count, wantDelayed)
		}
	}
	upload(flood, 0)
	m.applyLimits(pod, model.PodLimits{Connections: 10, Delay: 20 * time.Millisecond})
	upload(flood, 1)

	m.applyLimits(pod, model.PodLimits{Connections: 10, Delay: time.Hour})
	ctx, cancel := context.WithCancel(t.Context())
	ended, withCancel := make(chan error), func(r *http.Request) { *r = *r.WithContext(ctx) }
	go func() {
		_, err := tryRequest(flood, "web", withCancel)
		ended <- err
	}()
	m.envoy.Eventually("the request is delayed", func() bool { return m.envoy.Stat(delayed) == 2 })
	upload(neighbor, 2)
	if cancel(); <-ended == nil {
		t.Error("the delayed request got a response")
	}
	m.applyLimits(pod, model.PodLimits{Connections: 10})
	upload(flood, 2)
	if strings.Contains(m.envoy.Get("/stats"), "invented") {
		t.Error("a request's header names a counter")
	}
}
