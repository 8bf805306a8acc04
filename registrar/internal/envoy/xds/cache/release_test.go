package cache_test

import (
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
)

// reconnectTime is how long a registrar gives the Envoys to reconnect.
const reconnectTime = 5 * time.Second

// configureRelease returns a registrar's configuration. An Envoy's node ID is its admin socket, and begins with its release.
func configureRelease(release string) cache.Config {
	return cache.Config{Admin: byID, Release: release, ReadRelease: func(node *corev3.Node) string { return node.GetId()[:2] }}
}

func (m *mesh) buildListener(c *cache.Cache, name, content, inputs string) cache.Resource {
	m.Helper()
	r, err := c.NewListener(name, wrapperspb.String(content), inputs)
	m.mustSettle(err)
	return r
}

func (m *mesh) setListener(name, content, inputs string) {
	m.Helper()
	m.Apply(cache.Batch{Set: map[cache.Kind][]cache.Resource{cache.Listener: {m.buildListener(m.Cache, name, content, inputs)}}})
	synctest.Wait()
}

// resumeEnvoy connects an Envoy that has these listeners from an earlier stream.
func (m *mesh) resumeEnvoy(node string, held ...cache.Resource) (envoy *xdstest.Client, closeNow func()) {
	m.Helper()
	envoy, closeNow = m.openStream(options{node: node})
	state := m.buildResumeState([]string{"*"})
	for _, r := range held {
		state.Resources[r.Name] = xdstest.Resource{Version: r.Version, Body: r.Body}
	}
	m.mustSettle(envoy.Subscribe(resource.ClusterType))
	m.mustSettle(envoy.Resume(resource.ListenerType, state))
	return envoy, closeNow
}

// An Envoy keeps exactly those listeners that another release has built from the current inputs, until they change.
func TestListenersOfOtherRelease(t *testing.T) {
	t.Parallel()
	bubbleOf(t, configureRelease("v2"), func(m *mesh) {
		for _, name := range []string{"kept", "revised", "ports", "same release", "v0.6.0"} {
			m.setListener(name, "new", "80")
		}
		m.setListener("equal", "old", "80")
		other := cache.New(configureRelease("v1"))
		envoy, _ := m.resumeEnvoy("v1",
			m.buildListener(other, "kept", "old", "80"), m.buildListener(other, "revised", "old", "80"), m.buildListener(other, "equal", "old", "80"),
			m.buildListener(other, "ports", "old", "81"), m.buildListener(other, "deleted", "old", "80"),
			m.buildListener(m.Cache, "same release", "old", "80"), newTextResource(m, "v0.6.0", "old"))
		from := m.checkResponses(envoy, 0, "cluster", "listener +ports +same release +v0.6.0 -deleted")
		m.checkOutcome(m.beginAwait(newKey(cache.Listener, "kept")), "acknowledged")
		if kept, missing := m.Status().Streams[0].Kept, m.Envoys()[0].Missing; kept != 2 || missing != "" {
			m.Errorf("got %d kept listeners and %q, want 2 and nothing missing", kept, missing)
		}
		m.setListener("kept", "new", "80")
		m.checkResponses(envoy, from)
		m.setListener("kept", "newer", "81")
		m.setListener("revised", "newer", "80") // the publisher has omitted an input
		m.checkResponses(envoy, from, "listener +kept", "listener +revised")
	})
}

// Registrars of other releases compare these versions.
func TestListenerVersionIsStable(t *testing.T) {
	t.Parallel()
	r, err := cache.New(configureRelease("v1")).NewListener("in", wrapperspb.String("content"), "inputs")
	if want := "08075e854c1ae61c.32381523e63197c9.3bfc269594ef6492"; err != nil || r.Version != want {
		t.Errorf("got %s, %v, want %s", r.Version, err, want)
	}
}

// A drain that has failed for lack of a successor leaves the Envoy in service.
func TestFailedDrainIsForgotten(t *testing.T) {
	t.Parallel()
	bubbleOf(t, configureRelease("v1"), func(m *mesh) {
		m.setListener("in", "1", "80")
		m.resumeEnvoy("v1")
		m.SetLeaving("v1")
		time.Sleep(time.Hour)
		fresh, _ := m.resumeEnvoy("v2")
		m.checkResponses(fresh, 0, "cluster")
	})
}

// A new Envoy of another release gets no listeners and delays nothing, until no other Envoy can serve the node.
func TestNewEnvoyAwaitsRelease(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(m *mesh, old *xdstest.Client, closeOld func()){
		"crash":    func(_ *mesh, _ *xdstest.Client, closeOld func()) { closeOld() },
		"deletion": func(m *mesh, _ *xdstest.Client, _ func()) { m.SetLeaving("v1") },
		"drain":    func(m *mesh, _ *xdstest.Client, _ func()) { m.SetDraining("v1") },
		"rejection": func(m *mesh, old *xdstest.Client, _ func()) {
			old.SetResponder(m.rejectResource("in", "1", byName))
			m.resendKeys(newKey(cache.Listener, "in"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubbleOf(t, configureRelease("v1"), func(m *mesh) {
				fresh, _ := m.resumeEnvoy("v2") // after a restart of the registrar, it can be the first to reconnect
				old, closeOld := m.resumeEnvoy("v1")
				time.Sleep(time.Hour)
				m.setListener("in", "1", "80")
				m.checkResponses(fresh, 0, "cluster")
				m.checkMissing("v2: it waits for a registrar of its release, v2, while another Envoy serves the node: this registrar is v1", "v1: ")
				m.checkOutcome(m.beginAwait(newKey(cache.Listener, "in")), "acknowledged")
				end(m, old, closeOld)
				synctest.Wait()
				m.checkHolds(fresh, cache.Listener, "in", "1")
			})
		})
	}
}

// A node's only Envoy starts with any release's listeners. One of the registrar's release never waits.
func TestOnlyEnvoyTakesOtherRelease(t *testing.T) {
	t.Parallel()
	bubbleOf(t, configureRelease("v2"), func(m *mesh) {
		m.setListener("in", "1", "80")
		restarted, _ := m.resumeEnvoy("v1")
		time.Sleep(reconnectTime)
		synctest.Wait()
		m.checkHolds(restarted, cache.Listener, "in", "1")
		fresh, _ := m.resumeEnvoy("v2")
		m.checkHolds(fresh, cache.Listener, "in", "1")
		m.checkMissing("v1: ", "v2: ")
	})
}
