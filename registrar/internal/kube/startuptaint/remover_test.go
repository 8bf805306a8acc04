package startuptaint

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
)

// With a real API server: only this node's taint is removed, and only when the
// registrar is ready. Other taints stay, even one that is added at the same time. A
// node that never had the taint is reported and not changed; a node that had it is not
// reported by a later start.
func TestRemove(t *testing.T) {
	server := apiservertest.Start(t)
	admin := kubernetes.NewForConfigOrDie(server.Admin())
	mine := []corev1.Taint{{Key: Key, Effect: corev1.TaintEffectNoSchedule}, {Key: Key, Effect: corev1.TaintEffectNoExecute}, {Key: StartupKey, Effect: corev1.TaintEffectNoSchedule}}
	other := corev1.Taint{Key: "gpu", Value: "yes", Effect: corev1.TaintEffectNoSchedule}
	for name, taints := range map[string][]corev1.Taint{"born": append(slices.Clone(mine), other), "plain": {other}, "elsewhere": mine} {
		node := &corev1.Node{Name: name, Spec: corev1.NodeSpec{Taints: taints}}
		if _, err := admin.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	get := func(name string) *corev1.Node {
		t.Helper()
		node, err := admin.CoreV1().Nodes().Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return node
	}

	late := corev1.Taint{Key: "node.kubernetes.io/disk-pressure", Effect: corev1.TaintEffectNoSchedule}
	client := &raced{NodesGetter: admin.CoreV1(), before: func() {
		node := get("born")
		node.Spec.Taints = append(node.Spec.Taints, late)
		if _, err := admin.CoreV1().Nodes().Update(t.Context(), node, metav1.UpdateOptions{}); err != nil {
			t.Error(err)
		}
	}}
	var asked atomic.Int32
	r := newRig(t, client, "born", func() bool {
		if asked.Add(1) < 3 {
			if got := taintKeys(get("born").Spec.Taints); len(got) < 2 || got[0] != Key || got[1] != Key {
				t.Error("the taint is gone before the registrar is ready")
			}
			return false
		}
		return true
	})
	r.run()
	if asked.Load() < 3 {
		t.Error("the taint was removed before the registrar was ready")
	}
	// The API server itself adds the second one to a new node.
	want := []string{"gpu", "node.kubernetes.io/not-ready", late.Key}
	if got := get("born").Spec.Taints; !slices.Equal(taintKeys(got), want) || got[0] != other {
		t.Errorf("taints %v, want %v", got, want)
	}
	if r.readMetric("portolan_node_taint_errors_total") != 1 || r.readMetric("portolan_node_not_born_tainted") != 0 {
		t.Errorf("metrics; log %s", r.log.String())
	}

	r = newRig(t, admin.CoreV1(), "born", alwaysReady)
	r.run()
	if r.log.String() != "" || r.readMetric("portolan_node_not_born_tainted") != 0 {
		t.Errorf("a later start logs %s", r.log.String())
	}

	before := get("plain")
	r = newRig(t, admin.CoreV1(), "plain", alwaysReady)
	r.run()
	if !strings.Contains(r.log.String(), "without the startup taint") || r.readMetric("portolan_node_not_born_tainted") != 1 {
		t.Errorf("a node without the taint: %s", r.log.String())
	}
	if get("plain").ResourceVersion != before.ResourceVersion {
		t.Error("a node without the taint was changed")
	}
	if got := taintKeys(get("elsewhere").Spec.Taints); len(got) != 4 || got[0] != Key || got[1] != Key || got[2] != StartupKey {
		t.Errorf("another node's taints are %v", got)
	}
}

// While the API is unavailable, requests are repeated until the registrar stops.
func TestAPIUnavailable(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	r := newRig(t, &unavailable{after: 3, then: cancel}, "born", alwaysReady)
	if err := r.remover.Run(ctx); err != nil {
		t.Errorf("ended with %v", err)
	}
	if got := r.readMetric("portolan_node_taint_errors_total"); got != 2 {
		t.Errorf("%v errors counted", got)
	}
}

// While the API stays unavailable, the delays between requests grow and have jitter.
func TestAPIUnavailableForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		r := newRig(t, &unavailable{after: 40, then: cancel}, "born", alwaysReady)
		start := time.Now()
		if err := r.remover.Run(ctx); err != nil {
			t.Errorf("ended with %v", err)
		}
		const interval = time.Millisecond
		if took := time.Since(start); took < 36*8*interval || took > 39*16*interval {
			t.Errorf("39 pauses took %s", took)
		}
	})
}

// If a Node is deleted while its registrar runs, the kubelet registers it with the taint again. An error in that
// removal is also counted and retried soon.
func TestRegisteredAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := &reborn{patched: make(chan error)}
		r := newRig(t, client, "born", alwaysReady)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- r.remover.Run(ctx) }()
		var again time.Time
		for _, answer := range []error{nil, errors.New("conflict"), nil} {
			select {
			case client.patched <- answer:
			case err := <-ended:
				t.Fatalf("it has ended with %v, and the node keeps its taint", err)
			}
			if answer != nil {
				again = time.Now()
			}
		}
		if took := time.Since(again); took >= recheckInterval {
			t.Errorf("the request was repeated after %s", took)
		}
		if got := r.readMetric("portolan_node_taint_errors_total"); got != 1 {
			t.Errorf("%v errors counted", got)
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func alwaysReady() bool { return true }

func taintKeys(taints []corev1.Taint) []string {
	var out []string
	for _, t := range taints {
		out = append(out, t.Key)
	}
	return out
}

// raced changes the node between the first read and the patch.
type raced struct {
	typedv1.NodesGetter
	once   sync.Once
	before func()
}

// Nodes implements NodesGetter.
func (r *raced) Nodes() typedv1.NodeInterface { return racedNodes{r.NodesGetter.Nodes(), r} }

type racedNodes struct {
	typedv1.NodeInterface
	r *raced
}

// Get implements NodeInterface.
func (n racedNodes) Get(ctx context.Context, name string, o metav1.GetOptions) (*corev1.Node, error) {
	node, err := n.NodeInterface.Get(ctx, name, o)
	n.r.once.Do(n.r.before)
	return node, err
}

// unavailable fails every request, and calls then at the last one.
type unavailable struct {
	typedv1.NodeInterface
	after int
	then  func()
}

// Nodes implements NodesGetter.
func (a *unavailable) Nodes() typedv1.NodeInterface { return a }

// Get implements NodeInterface.
func (a *unavailable) Get(context.Context, string, metav1.GetOptions) (*corev1.Node, error) {
	if a.after--; a.after == 0 {
		a.then()
	}
	return nil, errors.New("connection refused")
}

// reborn returns a new, tainted node for every request.
type reborn struct {
	typedv1.NodeInterface
	patched chan error // the API server's responses
}

// Nodes implements NodesGetter.
func (b *reborn) Nodes() typedv1.NodeInterface { return b }

// Get implements NodeInterface.
func (*reborn) Get(_ context.Context, name string, _ metav1.GetOptions) (*corev1.Node, error) {
	return &corev1.Node{Name: name, Spec: corev1.NodeSpec{Taints: []corev1.Taint{{Key: Key}}}}, nil
}

// Patch implements NodeInterface.
func (b *reborn) Patch(context.Context, string, types.PatchType, []byte, metav1.PatchOptions, ...string) (*corev1.Node, error) {
	return nil, <-b.patched
}

// rig is a Remover with its log and metrics.
type rig struct {
	t       *testing.T
	remover *Remover
	log     bytes.Buffer
	reg     *prometheus.Registry
}

func newRig(t *testing.T, client typedv1.NodesGetter, node string, ready func() bool) *rig {
	t.Helper()
	r := &rig{t: t, reg: prometheus.NewRegistry()}
	var err error
	r.remover, err = New(Config{
		Client: client, Node: node, Ready: ready, Interval: time.Millisecond, Now: time.Now,
		Log: slog.New(slog.NewTextHandler(&r.log, nil)), Metrics: r.reg,
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *rig) run() {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	defer cancel()
	if r.remover.removeWhenReady(ctx); ctx.Err() != nil {
		r.t.Fatalf("%v: %s", ctx.Err(), r.log.String())
	}
}

func (r *rig) readMetric(name string) float64 {
	r.t.Helper()
	families, err := r.reg.Gather()
	if err != nil {
		r.t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			m := f.GetMetric()[0]
			return m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	r.t.Fatalf("there is no metric %s", name)
	return 0
}
