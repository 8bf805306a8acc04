package rotation_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
)

// fakeMesh has a real CA, and the nodes a and b, which follow it immediately unless editB changes the report of b.
type fakeMesh struct {
	ca    *identity.CA
	editB func(*rotation.Node, rotation.Status)
	steps []rotation.Step
	// loseAnswers makes each step after the first report an error, although it was taken.
	loseAnswers bool
	// isSlow makes Submit take the step, and then wait until its context is canceled.
	isSlow bool
}

func (m *fakeMesh) ReadStatus(context.Context) (rotation.Status, error) {
	return m.ca.Describe().CA, nil
}

func (m *fakeMesh) QueryNodes(context.Context) ([]rotation.Node, error) {
	s := m.ca.Describe().CA
	nodes := []rotation.Node{{Name: "a"}, {Name: "b"}}
	for i := range nodes {
		nodes[i].Certificates = map[string]int{s.Signing.ID: 2}
		for _, root := range s.Roots {
			nodes[i].Roots = append(nodes[i].Roots, root.ID)
		}
	}
	if m.editB != nil {
		m.editB(&nodes[1], s)
	}
	return nodes, nil
}

func (m *fakeMesh) Submit(ctx context.Context, r rotation.Request) (rotation.Status, error) {
	m.steps = append(m.steps, r.Step)
	err := m.ca.Apply(r)
	if m.loseAnswers && r.Step != rotation.Start {
		err = errors.New("the signer has restarted")
	}
	if m.isSlow {
		<-ctx.Done()
		return rotation.Status{}, ctx.Err()
	}
	return m.ca.Describe().CA, err
}

func (m *fakeMesh) run(t *testing.T, o rotation.Options) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out strings.Builder
	err := rotation.Run(ctx, m, o, &out)
	return out.String(), err
}

// start takes the first step without recording it.
func (m *fakeMesh) start(t *testing.T) {
	t.Helper()
	if err := m.ca.Apply(rotation.Request{Step: rotation.Start, Revision: m.ca.Describe().CA.Revision()}); err != nil {
		t.Fatal(err)
	}
}

func (m *fakeMesh) wantSteps(t *testing.T, want ...rotation.Step) {
	t.Helper()
	if !slices.Equal(m.steps, want) {
		t.Errorf("steps %q, want %q", m.steps, want)
	}
}

func newMesh(t *testing.T) *fakeMesh {
	t.Helper()
	ca, err := identity.OpenCA(t.TempDir(), "aether.internal", time.Now, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return &fakeMesh{ca: ca}
}

// A node that lags stops the rotation in that step. Another run continues when the node has caught up or is skipped.
func TestLaggingNode(t *testing.T) {
	t.Parallel()
	all := []rotation.Step{rotation.Start, rotation.Switch, rotation.Retire}
	for _, tt := range []struct {
		want  string
		steps int
		edit  func(*rotation.Node, rotation.Status)
	}{
		{"b: is down", 1, func(n *rotation.Node, _ rotation.Status) { n.Problem = "is down" }},
		{"b: does not trust root", 1, func(n *rotation.Node, s rotation.Status) { n.Roots = []string{s.Signing.Root} }},
		{"b: 1 of 3 certificates are not from", 2, func(n *rotation.Node, _ rotation.Status) { n.Certificates["old"] = 1 }},
	} {
		for _, skip := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				m := newMesh(t)
				m.editB = tt.edit
				out, err := m.run(t, rotation.Options{})
				if !errors.Is(err, rotation.ErrUnfinished) || !strings.Contains(err.Error(), "waiting for b (") || strings.Count(out, tt.want) != 1 {
					t.Errorf("want %q: %s%v", tt.want, out, err)
				}
				m.wantSteps(t, all[:tt.steps]...)
				var o rotation.Options
				if skip {
					o.SkipNodes = []string{"b"}
				} else {
					m.editB = nil
				}
				if out, err = m.run(t, o); err != nil || strings.Contains(out, "b: skipped") != skip {
					t.Errorf("%s%v", out, err)
				}
				m.wantSteps(t, all...)
			})
		}
	}
}

// Only a confirmation of the new root's ID lets the new CA sign in a federation.
func TestPeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t)
		m.editB = func(n *rotation.Node, _ rotation.Status) { n.Peers = []string{"mesh-b"} }
		_, err := m.run(t, rotation.Options{PeersTrust: "another"})
		root := m.ca.Describe().CA.Next.Root
		if !errors.Is(err, rotation.ErrUnfinished) || !strings.HasSuffix(err.Error(), "--peers-trust="+root) {
			t.Error(err)
		}
		m.wantSteps(t, rotation.Start)
		if out, err := m.run(t, rotation.Options{PeersTrust: root}); err != nil {
			t.Error(out, err)
		}
		// The same command line must not start a second rotation.
		if out, err := m.run(t, rotation.Options{PeersTrust: root}); err != nil || strings.Contains(out, "step 3") {
			t.Error(out, err)
		}
		m.wantSteps(t, rotation.Start, rotation.Switch, rotation.Retire)
	})
}

// A step whose answer is lost is not taken twice.
func TestLostAnswers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t)
		m.loseAnswers = true
		if out, err := m.run(t, rotation.Options{}); err != nil {
			t.Error(out, err)
		}
		m.wantSteps(t, rotation.Start, rotation.Switch, rotation.Retire)
	})
}

// A timeout during the first step does not claim that the step has failed.
func TestTimeoutInFirstStep(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t)
		m.isSlow = true
		out, err := m.run(t, rotation.Options{Immediate: true, Confirmed: true})
		if !errors.Is(err, rotation.ErrUnfinished) || !strings.Contains(err.Error(), "the CA may have taken the step") {
			t.Error(out, err)
		}
	})
}

// After a completed rotation, --abort only waits for the nodes, and does not speak of an abort.
func TestAbortAfterLastStep(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t)
		old := m.ca.Describe().CA.Signing.Root
		if out, err := m.run(t, rotation.Options{}); err != nil {
			t.Fatal(out, err)
		}
		caughtUp := time.Now().Add(10 * time.Second)
		m.editB = func(n *rotation.Node, _ rotation.Status) {
			if n.Peers = []string{"mesh-b"}; time.Now().Before(caughtUp) {
				n.Roots = append(n.Roots, old)
			}
		}
		out, err := m.run(t, rotation.Options{Abort: true})
		if err != nil || strings.Contains(strings.ToLower(out), "abort") || !strings.Contains(out, "To remove the old root from mesh-b") {
			t.Error(out, err)
		}
	})
}

// The immediate form says what it breaks, and changes nothing without a confirmation.
func TestImmediate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t)
		if out, err := m.run(t, rotation.Options{Immediate: true}); err == nil || !strings.Contains(out, "New connections between pods fail") {
			t.Error(out, err)
		}
		m.wantSteps(t)
		if out, err := m.run(t, rotation.Options{Immediate: true, Confirmed: true}); err != nil || strings.Contains(out, "step 3") {
			t.Error(out, err)
		}
		m.wantSteps(t, rotation.Replace)
	})
}

// After the last step, a timeout does not advise repeating the command. While a node trusts the removed root, a
// repeated command only waits, unless it is for another leaked key.
func TestLastStepRepeated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t)
		old := m.ca.Describe().CA.Signing.Root
		m.editB = func(n *rotation.Node, _ rotation.Status) { n.Roots = append(n.Roots, old) }
		for _, o := range []rotation.Options{{}, {}, {To: rotation.Builtin}, {Abort: true}, {Immediate: true, Confirmed: true}} {
			out, err := m.run(t, o)
			if !errors.Is(err, rotation.ErrUnfinished) || !strings.Contains(err.Error(), "follow them with `ca status`") || strings.Contains(err.Error(), "--skip-node") {
				t.Errorf("%+v: %s%v", o, out, err)
			}
		}
		m.wantSteps(t, rotation.Start, rotation.Switch, rotation.Retire, rotation.Replace)
	})
}

// An abort takes no further step, even if the root has meanwhile become old enough for an automatic rotation. That
// rotation cannot be aborted, so no message suggests it.
func TestAbortOfOldRoot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newMesh(t)
		m.start(t)
		time.Sleep(6 * 365 * 24 * time.Hour)
		if out, err := m.run(t, rotation.Options{Abort: true}); err != nil || !m.ca.Describe().CA.Automatic || !strings.Contains(out, "Aborted: the mesh still signs") {
			t.Error(out, err)
		}
		m.wantSteps(t, rotation.Abort)
		if out, err := m.run(t, rotation.Options{To: rotation.Secret}); err == nil || strings.Contains(err.Error(), "--abort") {
			t.Error(out, err)
		}
	})
}

// Peers must drop a leaked root without delay, and after an abort they must keep the old root.
func TestAdviceForPeers(t *testing.T) {
	t.Parallel()
	for want, o := range map[string]rotation.Options{"roots there now": {Immediate: true, Confirmed: true}, "the aborted root to mesh-b": {Abort: true}} {
		synctest.Test(t, func(t *testing.T) {
			m := newMesh(t)
			m.editB = func(n *rotation.Node, _ rotation.Status) { n.Peers = []string{"mesh-b"} }
			m.start(t)
			if out, err := m.run(t, o); err != nil || !strings.Contains(out, want) || strings.Contains(out, "two minutes") {
				t.Errorf("want %q: %s%v", want, out, err)
			}
		})
	}
}
