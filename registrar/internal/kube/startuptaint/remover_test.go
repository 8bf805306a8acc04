package startuptaint

import (
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// registrar is a Remover with the state of its process.
type registrar struct {
	*Remover
	isChained, isReady, isUninstalling atomic.Bool
	// asked counts the calls of IsReady.
	asked   atomic.Int32
	metrics *prometheus.Registry
}

func newRegistrar(t *testing.T, config *rest.Config, node string) *registrar {
	t.Helper()
	r := &registrar{metrics: prometheus.NewRegistry()}
	var err error
	r.Remover, err = NewRemover(RemoverConfig{
		REST: config, Node: node, IsChained: r.isChained.Load, IsUninstalling: r.isUninstalling.Load, Log: newLogger(t), Metrics: r.metrics,
		IsReady: func() bool { r.asked.Add(1); return r.isReady.Load() },
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// beforePatch calls a function before each patch, which fails with that function's error.
type beforePatch struct {
	next http.RoundTripper
	call func() error
}

// RoundTrip implements http.RoundTripper.
func (b beforePatch) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.Method == http.MethodPatch {
		if err := b.call(); err != nil {
			return nil, err
		}
	}
	return b.next.RoundTrip(request)
}

func (r rig) testRemover(t *testing.T) {
	temporary, manual, other := newNoSchedule(karpenterKey, temporaryValue), newNoSchedule(manualKey, ""), newNoSchedule("gpu", "yes")
	connect := func(t *testing.T, node string) *rest.Config {
		t.Helper()
		t.Parallel()
		r.register(t, newLinuxNode(node, temporary, manual, other))
		return r.server.PodAccount(t, namespace, "portolan-registrar", node)
	}

	// The temporary taint waits for the plugin, and a manual taint for the whole mesh.
	t.Run("start", func(t *testing.T) {
		g := newRegistrar(t, connect(t, "start"), "start")
		start(t, g.Run)
		wait.Until(t, "a pass has finished", func() bool { return g.asked.Load() > 1 })
		r.awaitTaints(t, "start", temporary, manual, other)
		g.isChained.Store(true)
		r.awaitTaints(t, "start", manual, other)
		g.isReady.Store(true)
		r.awaitTaints(t, "start", other)
	})
	t.Run("expiry", func(t *testing.T) {
		start(t, newRegistrar(t, shiftClock(connect(t, "expiry"), 2*time.Minute), "expiry").Run)
		r.awaitTaints(t, "expiry", manual, other)
	})
	t.Run("uninstallation", func(t *testing.T) {
		g := newRegistrar(t, connect(t, "uninstalled"), "uninstalled")
		stop, stopped := start(t, g.Run)
		wait.Until(t, "the node is known", func() bool { return g.asked.Load() > 0 })
		g.isUninstalling.Store(true)
		stop()
		<-stopped
		if got := r.compareTaints(t, "uninstalled", other); got != "" {
			t.Error(got)
		}
	})
	// A failed patch is counted and repeated, and a taint that arrives just before the patch stays.
	t.Run("retry", func(t *testing.T) {
		config, late := connect(t, "retry"), newNoSchedule(corev1.TaintNodeDiskPressure, "")
		var patches atomic.Int32
		config.Wrap(func(next http.RoundTripper) http.RoundTripper {
			return beforePatch{next, func() error {
				switch patches.Add(1) {
				case 1:
					return errors.New("the API server is down")
				case 2:
					node := newLinuxNode("retry", temporary, manual, other, late)
					_, err := r.nodes.Update(t.Context(), node, metav1.UpdateOptions{})
					return err
				}
				return nil
			}}
		})
		g := newRegistrar(t, config, "retry")
		g.isReady.Store(true)
		start(t, g.Run)
		r.awaitTaints(t, "retry", other, late)
		if families, err := g.metrics.Gather(); err != nil || families[0].GetMetric()[0].GetCounter().GetValue() != 1 {
			t.Errorf("got the metrics %v, %v, want one error", families, err)
		}
	})
}
