package attach

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// fakeProtocolChecker reports the same mismatches for every pod.
type fakeProtocolChecker struct {
	mu    sync.Mutex
	wrong []model.Mismatch
	err   error
}

func (f *fakeProtocolChecker) set(err error, wrong ...model.Mismatch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.wrong, f.err = wrong, err
}

func (f *fakeProtocolChecker) Mismatches(_ context.Context, pods []model.Pod) (map[model.AttachmentKey][]model.Mismatch, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := map[model.AttachmentKey][]model.Mismatch{}
	for _, p := range pods {
		out[p.Key] = f.wrong
	}
	return out, f.err
}

// If an application does not speak its port's protocol, the owner gets one event with the fix within a minute. The
// status shows the problem until it is solved. While Envoy's counters cannot be read, the last result is kept.
func TestWrongProtocol(t *testing.T) {
	t.Parallel()
	const (
		pod    = "default/payments-1 WrongProtocol: "
		only2  = pod + "port 8080 accepts only HTTP/2, so HTTP/1.1 requests fail: write 8080=h2 in endpoint.aether.io/ports"
		not1   = pod + "port 8080 has not responded to any HTTP/1.1 request: in endpoint.aether.io/ports write 8080=h2 if it answers only HTTP/2, as gRPC does, or 8080=tcp if it does not speak HTTP or uses its own TLS"
		not2   = pod + "port 9090 has not responded to any HTTP/2 request: in endpoint.aether.io/ports write 9090 alone if it speaks HTTP/1.1, or 9090=tcp if it does not speak HTTP or uses its own TLS"
		minute = time.Minute
	)
	http, h2 := port.Port{Number: 8080, Protocol: port.HTTP}, port.Port{Number: 9090, Protocol: port.H2}
	synctest.Test(t, func(t *testing.T) {
		_, o, m := setupServingPod(t, 8080, 9090)
		envoy := &fakeProtocolChecker{}
		m.cfg.Answers = envoy
		startManager(t, m)
		expectLines(t, "all is well", o.newReports(time.Hour))
		envoy.set(nil, model.Mismatch{Port: http})
		expectLines(t, "not HTTP/1.1", o.newReports(minute), not1)
		envoy.set(nil, model.Mismatch{Port: http, Speaks: port.H2}, model.Mismatch{Port: h2})
		expectLines(t, "HTTP/2 alone, and none", o.newReports(minute), only2, not2)
		expectLines(t, "once", o.newReports(time.Hour))
		envoy.set(errors.New("Envoy is unavailable"))
		expectLines(t, "Envoy is unavailable", o.newReports(time.Hour))
		expectLines(t, "status without Envoy", listProblems(m), only2, not2)
		envoy.set(nil)
		expectLines(t, "fixed", o.newReports(minute))
		expectLines(t, "status once it is solved", listProblems(m))
	})
}
