package federation

import (
	"crypto/sha256"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// retention is how long a hostname still resolves after its service is gone.
const retention = time.Second

// Calls between the meshes succeed while either or both registrars restart. After the sessions reconnect, an
// unchanged catalog causes no state write and no Envoy update.
func TestRegistrarRestarts(t *testing.T) {
	p := startPair(t, 1)
	ctx := t.Context()
	// Both Envoys fetch a port's configuration on the first call.
	callH2 := func() {
		t.Helper()
		if got, err := p.client.Curl(ctx, "--http2-prior-knowledge", "http://"+payments+":9090/"); err != nil || got.String() != "200 payments-1:9090" {
			t.Errorf("got %v, %v", got, err)
		}
	}
	callH2()
	if got, err := p.client.Curl(ctx, "http://"+payments+"/"); err != nil || got.String() != "200 payments-1:8080" {
		t.Errorf("got %v, %v", got, err)
	}
	requests := load.Get(t, p.client, "-c", "4", "-rate", "50", "http://"+payments+"/")
	awaitSynced(t, p.Consumer, "mesh-a")
	before := readChangeMarkers(t, p.Consumer)
	restart := func(m *meshes.Mesh) func() error {
		return func() error {
			if err := m.StopRegistrar(ctx); err != nil {
				return err
			}
			return m.StartRegistrar(ctx)
		}
	}
	if err := restart(p.Owner)(); err != nil {
		t.Fatal(err)
	}
	awaitSynced(t, p.Owner, "mesh-b")
	awaitSynced(t, p.Consumer, "mesh-a")
	if after := readChangeMarkers(t, p.Consumer); after != before {
		t.Errorf("an unchanged catalog changed something:\nbefore %s\nafter  %s", before, after)
	}

	for _, step := range []func() error{
		func() error { return p.Owner.StopRegistrar(ctx) },
		restart(p.Consumer), // without the owner
		func() error { return p.Owner.StartRegistrar(ctx) },
	} {
		if err := step(); err != nil {
			t.Fatal(err)
		}
		callH2() // over a new connection, after a new DNS lookup
	}
	awaitSynced(t, p.Consumer, "mesh-a")
	requests.Stop(t, fromService("payments", 8080))
}

// awaitSynced waits until the mesh's session with a peer is synced.
func awaitSynced(t *testing.T, m *meshes.Mesh, peer string) {
	t.Helper()
	want := fmt.Sprintf("portolan_federation_session_state{peer=%q,state=%q} 1", peer, "synced")
	wait.Within(t, 90*time.Second, func() string {
		if got := readMetrics(t, m, "portolan_federation_session_state"); got != want+"\n" {
			return got
		}
		return ""
	})
}

// readMetrics returns the registrar's metrics that begin with prefix.
func readMetrics(t *testing.T, m *meshes.Mesh, prefix string) string {
	t.Helper()
	all, err := m.Exec(t.Context(), "curl", "-sS", "http://127.0.0.1:15070/metrics")
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	for line := range strings.Lines(all) {
		if strings.HasPrefix(line, prefix) {
			out.WriteString(line)
		}
	}
	return out.String()
}

// readChangeMarkers returns a string that changes whenever the registrar updates Envoy or writes its state. Every
// write changes the hash of state.db.
func readChangeMarkers(t *testing.T, m *meshes.Mesh) string {
	t.Helper()
	state, err := os.ReadFile(m.Path("/var/lib/portolan/state.db"))
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("state %x\n%s", sha256.Sum256(state), readMetrics(t, m, "portolan_xds_sent_resources_total"))
}

// While the link between the meshes is down, local calls work and imported hostnames still resolve. Calls between
// the meshes succeed again once the link is restored. A service that the owner withdraws during the outage is then
// removed, even if it was the last export.
func TestLinkCut(t *testing.T) {
	cut := time.Minute
	if testing.Short() {
		cut = 10 * time.Second
	}
	p := startPair(t, 1, "--service-retention", retention.String())
	ctx := t.Context()
	addPod(t, p.Consumer, newServerSpec("local-1", "payments"))
	waitHealthy(t, p.Consumer, 1)
	requests := load.Get(t, p.client, "-c", "4", "-rate", "50", "http://payments.shop.mesh-b.example/")

	acrossLink := load.Get(t, p.client, "-c", "4", "-rate", "10", "-timeout", "2s", "http://"+payments+"/")
	begin := p.cutLink(t, cut, func() {})
	wait.Within(t, waitTimeout, func() string {
		got, err := p.client.Curl(ctx, "--max-time", "2", "http://"+payments+"/")
		if err != nil || got.String() != "200 payments-1:8080" {
			return fmt.Sprintf("%v, %v", got, err)
		}
		return ""
	})
	t.Logf("%v after the link was back, calls succeeded", time.Since(begin).Round(time.Millisecond))
	for got := range acrossLink.Stop(t, load.Want{AnyFailure: true}).Answers {
		if strings.HasPrefix(got, "200") && got != "200 payments-1:8080" {
			t.Errorf("during the cut: %s", got)
		}
	}

	begin = p.cutLink(t, cut, func() {
		if err := p.Export(ctx); err != nil {
			t.Fatal(err)
		}
	})
	wait.Within(t, 3*time.Minute, func() string {
		got, err := p.client.Lookup(ctx, payments)
		if err != nil || got.Rcode != "NXDOMAIN" {
			return fmt.Sprintf("%+v, %v", got, err)
		}
		return ""
	})
	t.Logf("%v after the link was back, the withdrawn service was gone", time.Since(begin).Round(time.Second))
	requests.Stop(t, fromService("local", 8080))
}

// cutLink takes the link down for the given duration, calls the function meanwhile, and checks that the imported
// hostname still resolves. It returns the time at which the link was restored.
func (p testPair) cutLink(t *testing.T, length time.Duration, meanwhile func()) time.Time {
	t.Helper()
	if err := p.Link.Cut(); err != nil {
		t.Fatal(err)
	}
	meanwhile()
	for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(time.Second) {
		if got, err := p.client.Lookup(t.Context(), payments); err != nil || len(got.Addresses) != 1 {
			t.Fatalf("during the cut: %+v, %v", got, err)
		}
	}
	if err := p.Link.Restore(); err != nil {
		t.Fatal(err)
	}
	return time.Now()
}
