package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/footprint"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// outageDuration is how long the registrar is down. It is longer than every Envoy and plugin timeout.
const outageDuration = 20 * time.Second

// addUnused adds pods without processes, each in a separate service (unused-0 and so on) that no client has called.
func addUnused(t *testing.T, n *node.Node, count int) []*node.Pod {
	t.Helper()
	pods := make([]*node.Pod, count)
	var group sync.WaitGroup
	for i := range pods {
		group.Go(func() {
			p, err := n.NewPod(t.Context(), node.PodSpec{
				Name: fmt.Sprintf("unused-%d", i), Annotations: map[string]string{"endpoint.aether.io/ports": "8080,9090=h2,5432=tcp"},
			})
			if err == nil {
				err = p.Add(t.Context())
			}
			if err != nil {
				t.Errorf("pod %d: %v", i, err)
			}
			pods[i] = p
		})
	}
	group.Wait()
	if t.Failed() {
		t.FailNow()
	}
	return pods
}

// heldLookup is a resolver in a pod that keeps its socket open and looks up one name
// repeatedly.
type heldLookup struct{ process *node.Process }

func holdLookup(t *testing.T, p *node.Pod, n *node.Node, name string) heldLookup {
	t.Helper()
	process, err := p.Start("held-"+name, n.Binary("podserver"), "lookup", "-every", "50ms", name)
	if err != nil {
		t.Fatal(err)
	}
	h := heldLookup{process}
	h.awaitRcode(t, 0, "NOERROR")
	return h
}

// responses returns all responses so far. A failed lookup has no Rcode.
func (h heldLookup) responses(t *testing.T) []answer.DNS {
	t.Helper()
	var all []answer.DNS
	for line := range strings.Lines(h.process.Log()) {
		var got answer.DNS
		if !strings.HasSuffix(line, "\n") {
			break // it is being written
		}
		if err := json.Unmarshal([]byte(line), &got); err != nil {
			t.Fatalf("%s printed %q: %v", h.process.Name, line, err)
		}
		all = append(all, got)
	}
	return all
}

// awaitRcode waits for a response with this code, skipping the first after responses.
func (h heldLookup) awaitRcode(t *testing.T, after int, rcode string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		all := h.responses(t)
		if !slices.ContainsFunc(all[min(after, len(all)):], func(a answer.DNS) bool { return a.Rcode == rcode }) {
			return fmt.Sprintf("%s: no %s in %d answers since", h.process.Name, rcode, len(all)-after)
		}
		return ""
	})
}

// xdsTotals waits until no resource is pending on any stream. It returns how many
// resources were sent since the registrar started, and how many exist, each by type.
func xdsTotals(t *testing.T, n *node.Node) (sent, held footprint.Counts) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		metrics, err := n.Metrics(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		sent, held = footprint.Counts{}, footprint.Counts{}
		now := footprint.Counts{}
		for into, name := range map[string]footprint.Counts{"portolan_xds_sent_resources_total": sent, "portolan_xds_resources": held} {
			if err := name.Gauges(metrics, into); err != nil {
				t.Fatal(err)
			}
		}
		if err := now.Gauges(metrics, "portolan_xds_pending_resources", "portolan_xds_streams"); err != nil {
			t.Fatal(err)
		}
		for series, count := range now {
			if strings.HasPrefix(series, "portolan_xds_pending") && count > 0 || strings.HasPrefix(series, "portolan_xds_streams") && count != 1 {
				return fmt.Sprintf("%s is %d", series, count)
			}
		}
		return ""
	})
	return sent, held
}

func sumCounts(counts footprint.Counts) int {
	sum := 0
	for count := range maps.Values(counts) {
		sum += count
	}
	return sum
}

// No request and no DNS lookup fails while the registrar is killed, stays down and restarts. It does not send
// unchanged resources to Envoy again. A port that no client called before works after the restart.
func TestRegistrarRestart(t *testing.T) {
	n := startNode(t, node.Options{Plugin: longTimeoutConfig})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	others := addUnused(t, n, 40)
	waitHealthy(t, n, 8080, 1)
	waitHealthy(t, n, 9090, 1)
	// Envoy needs the registrar to fetch clusters on demand, so request them before the outage.
	for _, port := range []string{"8080", "9090"} {
		if got, err := client.Curl(t.Context(), "http://payments.aether.internal:"+port+"/"); err != nil || got.String() != "200 payments-1:"+port {
			t.Fatalf("before: %s (%v)", got, err)
		}
	}
	mesh := holdLookup(t, client, n, "payments.aether.internal")
	outside := holdLookup(t, client, n, node.OutsideName)
	// Each new connection resolves the hostname.
	loads, duration := map[string]load.Group{}, outageDuration+10*time.Second
	for server, url := range map[string]string{"payments-1:8080": "http://payments.aether.internal/", "payments-1:9090": "http://payments.aether.internal:9090/"} {
		for _, keepAlive := range []string{"-keepalive=true", "-keepalive=false"} {
			loads[server] = append(loads[server], load.Get(t, client, "-duration", duration.String(), "-c", "8", "-rate", "50", keepAlive, url))
		}
	}

	for _, down := range []time.Duration{outageDuration, 0} {
		if err := n.Registrar.Kill(); err != nil {
			t.Fatal(err)
		}
		over := time.After(down)
		for i, p := range others { // names that no client has looked up yet
			if got, err := client.Lookup(t.Context(), p.Spec.Name+".aether.internal"); err != nil || got.Rcode != "NOERROR" {
				t.Errorf("first lookup of %s without a registrar: %+v (%v)", p.Spec.Name, got, err)
			}
			if i%2 == 1 && down > 0 {
				time.Sleep(outageDuration / time.Duration(len(others))) // spread over the outage
			}
		}
		<-over
		if err := n.StartRegistrar(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := n.WaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
		sent, held := xdsTotals(t, n)
		t.Logf("down for %v: %d of %d resources sent again", down, sumCounts(sent), sumCounts(held))
		if sumCounts(sent)*100 >= sumCounts(held) {
			t.Errorf("down for %v: sent again:\n%v\nof\n%v\nwant fewer than 1 %%", down, sent, held)
		}
	}
	for server, group := range loads {
		group.Stop(t, load.Want{From: []string{server}})
	}
	for _, h := range []heldLookup{mesh, outside} {
		all := h.responses(t)
		for i, got := range all {
			if got.Rcode != "NOERROR" {
				t.Errorf("lookup %d of %d: %+v", i, len(all), got)
			}
		}
		t.Logf("%d lookups of %s", len(all), h.process.Name)
	}
	waitHealthy(t, n, 5432, 1)
	if got, err := client.TCP(t.Context(), "payments.aether.internal:5432"); err != nil || got.Error != "" || got.Banner != "hello from payments-1 port 5432" {
		t.Errorf("a port that no client called before: %+v (%v)", got, err)
	}
}

// A pod's first request needs no registrar if Envoy has the cluster, for example that of a
// declared upstream: ADD returns only after Envoy has received the pod's own client
// certificate (docs/contributing/decisions.md).
func TestFirstRequestWithoutRegistrar(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	declared := func(name string) *node.Pod {
		return addPod(t, n, node.PodSpec{Name: name, Annotations: map[string]string{
			"endpoint.aether.io/ports": "none", "config.aether.io/upstreams": "payments",
		}})
	}
	waitHealthy(t, n, 8080, 1)
	waitRoutes(t, n)
	other := declared("other")
	wait.Within(t, readyTimeout, func() string {
		if got, err := other.Curl(t.Context(), "http://payments.aether.internal/"); err != nil || got.String() != "200 payments-1:8080" {
			return fmt.Sprintf("another pod: %s (%v)", got, err)
		}
		return ""
	})
	client := declared("client")
	if err := n.Registrar.Kill(); err != nil {
		t.Fatal(err)
	}
	got, err := client.Curl(t.Context(), "http://payments.aether.internal/")
	if err != nil || got.String() != "200 payments-1:8080" || !strings.HasSuffix(got.Echo.XFCC, ";URI=spiffe://aether.internal/ns/default/sa/client") {
		t.Errorf("without a registrar: %s, caller %q (%v)", got, got.Echo.XFCC, err)
	}
}

// An Envoy that was killed and restarts gets its whole state over one connection with one
// stream of each kind, each resource once. It opens its listeners in every pod again and
// serves requests.
func TestEnvoyRestart(t *testing.T) {
	n := startNode(t, node.Options{Plugin: longTimeoutConfig})
	pods := []*node.Pod{addPod(t, n, multiPort("payments-1")), addClient(t, n, "client")}
	client := pods[1]
	pods = append(pods, addUnused(t, n, 20)...)
	waitHealthy(t, n, 8080, 1)
	if got, err := client.Curl(t.Context(), "http://payments.aether.internal/"); err != nil || got.String() != "200 payments-1:8080" {
		t.Fatalf("before: %s (%v)", got, err)
	}
	requests := load.Get(t, client, "-c", "8", "-rate", "100", "-keepalive=false", "http://payments.aether.internal/")
	awaitRequest(t, pods[0])
	before, _ := xdsTotals(t, n)
	if err := n.Envoy.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := n.StartEnvoy(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, p := range pods {
		wait.Within(t, readyTimeout, func() string {
			sockets, err := p.Exec(t.Context(), "ss", "-Hltn")
			if err != nil {
				t.Fatal(err)
			}
			for _, port := range []string{":15001 ", ":15002 ", ":15008 "} {
				if p.Spec.Annotations["endpoint.aether.io/ports"] == "none" && port == ":15008 " {
					continue
				}
				if !strings.Contains(sockets, port) {
					return fmt.Sprintf("%s: nothing listens on %s:\n%s", p.Spec.Name, port, sockets)
				}
			}
			return ""
		})
	}
	// It serves under load, not only a single request.
	wait.Within(t, readyTimeout, func() string {
		if got, err := client.Curl(t.Context(), "http://payments.aether.internal/"); err != nil || got.String() != "200 payments-1:8080" {
			return fmt.Sprintf("%s (%v)", got, err)
		}
		return ""
	})
	load.Get(t, client, "-duration", "2s", "-c", "8", "-rate", "100", "-keepalive=false", "http://payments.aether.internal/").
		Stop(t, load.Want{From: []string{"payments-1:8080"}})
	if tally := requests.Stop(t, load.Want{AnyFailure: true}); tally.Answers["200 payments-1:8080"] == tally.Requests {
		t.Errorf("answers %v: no request failed, so the load did not cover the restart", tally.Answers)
	}
	after, held := xdsTotals(t, n)
	subscribed := footprint.Counts{}
	metrics, err := n.Metrics(t.Context())
	if err := errors.Join(err, subscribed.Gauges(metrics, "portolan_xds_subscriptions")); err != nil {
		t.Fatal(err)
	}
	for series, total := range after {
		kind := strings.TrimPrefix(series, "portolan_xds_sent_resources_total")
		want := subscribed["portolan_xds_subscriptions"+kind]
		if kind == `{type="listener"}` || kind == `{type="cluster"}` {
			want = held["portolan_xds_resources"+kind]
		}
		// The load assignment of payments may change twice after it is first sent. The pod is withdrawn when a poll
		// finds its inbound listener missing, which can be after the new Envoy already serves the client. It is
		// restored when the new listener is up (TestPublicationGate).
		// Package cache tests that unchanged resources are sent once.
		most := want
		if kind == `{type="endpoints"}` {
			most = want + 2
		}
		if sent := total - before[series]; sent < want || sent > most {
			t.Errorf("%s: %d sent to the new Envoy, want each of %d once (%d before)", kind, sent, want, before[series])
		}
	}
	stats, err := n.EnvoyAdmin(t.Context(), "/stats?filter=^cluster.xds.registrar.upstream_(cx|rq)_total")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.Lines(stats) {
		_, count, _ := strings.Cut(strings.TrimSpace(line), ": ")
		got = append(got, count)
	}
	// One stream each for aggregated discovery, clusters on demand and the runtime layer.
	if !slices.Equal(got, []string{"1", "3"}) {
		t.Errorf("the new Envoy's connections and streams to the registrar:\n%swant 1 and 3", stats)
	}
}

// An Envoy that restarts after the network namespace of one pod was deleted serves all other pods. It rejects only the
// listeners that it cannot bind.
func TestEnvoyRestartWithDeletedNamespace(t *testing.T) {
	// The registrar does not sweep during the test, so the new Envoy still gets the
	// listeners of the deleted pod.
	n := startNode(t, node.Options{RegistrarFlags: []string{"--sweep-interval=1h"}})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	gone := addUnused(t, n, 1)[0]
	waitHealthy(t, n, 8080, 1)
	if err := errors.Join(n.Envoy.Kill(), gone.Vanish()); err != nil {
		t.Fatal(err)
	}
	pins, err := filepath.Glob("/run/portolan/netns/" + gone.ContainerID + "*")
	if err != nil || len(pins) == 0 {
		t.Fatalf("pins of the deleted pod: %v (%v)", pins, err)
	}
	unpinned := 0
	for _, pin := range pins {
		if syscall.Unmount(pin, syscall.MNT_DETACH) == nil {
			unpinned++
			if err := os.Remove(pin); err != nil {
				t.Fatal(err)
			}
		}
	}
	if unpinned != 1 {
		t.Fatalf("%d of %v were mounts, want 1", unpinned, pins)
	}
	if err := n.StartEnvoy(t.Context()); err != nil {
		t.Fatal(err)
	}
	wait.Within(t, readyTimeout, func() string {
		status, err := n.RegistrarStatus(t.Context())
		if err != nil {
			return err.Error()
		}
		for _, nack := range status.NACKs {
			if !strings.Contains(nack.Name, gone.ContainerID) {
				t.Errorf("Envoy rejected %s %s: %s", nack.Kind, nack.Name, nack.Reason)
			}
		}
		if len(status.NACKs) == 0 {
			return "Envoy rejected nothing"
		}
		return ""
	})
	for _, want := range []string{"8080", "9090"} {
		wait.Within(t, readyTimeout, func() string {
			if got, err := client.Curl(t.Context(), "http://payments.aether.internal:"+want+"/"); err != nil || got.String() != "200 payments-1:"+want {
				return fmt.Sprintf("port %s: %s (%v)", want, got, err)
			}
			return ""
		})
	}
	addClient(t, n, "later")
	if err := gone.Del(t.Context()); err != nil {
		t.Error(err)
	}
	wait.Within(t, readyTimeout, func() string {
		status, err := n.RegistrarStatus(t.Context())
		if err != nil || len(status.NACKs) > 0 {
			return fmt.Sprintf("after DEL still rejected: %+v (%v)", status.NACKs, err)
		}
		return ""
	})
}

// Pods vanish while the registrar is down. After their DEL, the mesh DNS holds no state for them either.
func TestVanishedWithoutRegistrar(t *testing.T) {
	n := startNode(t, node.Options{})
	addClient(t, n, "client")
	gone := addUnused(t, n, 1)[0]
	if err := errors.Join(n.Registrar.Kill(), gone.Vanish(), n.StartRegistrar(t.Context()), n.WaitReady(t.Context()), gone.Del(t.Context())); err != nil {
		t.Fatal(err)
	}
	wait.Within(t, readyTimeout, func() string {
		metrics, err := n.DNSMetrics(t.Context())
		if err != nil || !strings.Contains(metrics, "\nportolan_dns_pods 1\n") {
			return fmt.Sprintf("mesh DNS has not only the client (%v):\n%s", err, metrics)
		}
		return ""
	})
}
