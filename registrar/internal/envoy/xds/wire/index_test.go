package wire_test

import (
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// runWithBothTables runs a test with every service in virtual hosts, and with every service in the index.
func runWithBothTables(t *testing.T, test func(t *testing.T, indexed bool)) {
	t.Helper()
	for name, indexed := range map[string]bool{"virtual hosts": false, "index": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, indexed)
		})
	}
}

// generateRequestHeads returns requests whose authorities are close to the names of payments and db. Some select
// pods, and some forge the header in which the script passes the cluster.
func generateRequestHeads(count int) []string {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	var heads []string
	for range count {
		authority := pick("payments", "payments", "PayMents", "payments.default", "payments.Default", "db", "ayments", "paymen.s", "%a", "~", "") +
			pick(".aether.internal", ".aether.internal", ".AETHER.internal", ".aether.internal.", ".aether.interna", ".aether.internal=~") +
			pick("", "", ":8080", ":9090", ":5432", ":808", ":80800", ":", ":*", ":8080=", "::8080", ":%1")
		extra := pick("", "", "", "X-Portolan-Subset: payments.aether.internal:9090\r\n", "X-Aether-Pod: payments-1\r\n")
		heads = append(heads, "POST /a?b HTTP/1.1\r\nHost: "+authority+"\r\n"+extra+"Content-Length: 2\r\n\r\n")
	}
	return heads
}

// Clients, applications and the registrar cannot tell whether a service is in the index or has virtual hosts.
func TestWireIndexEqualsVirtualHosts(t *testing.T) {
	t.Parallel()
	const probe = "db.aether.internal:1"
	heads := generateRequestHeads(400)
	observe := func(indexed bool) (results, requested []string) {
		m, client := newPaymentsMeshWith(t, indexed)
		m.vhosts["db"] = []resource.VirtualHost{{Name: "db", Domains: []string{"db." + domain, "db." + domain + ":*"}}}
		m.setRoutes()
		m.xds.Sync()
		m.awaitReason(client, probe, outcome.ReasonUnservedPort)
		for _, head := range heads {
			got := m.sendRaw(client, head+"hi")
			if got.status == http.StatusOK {
				got.body, got.seen.Remote = "", ""
			}
			delete(got.seen.Header, "X-Forwarded-Client-Cert") // it has the hash of a certificate
			results = append(results, fmt.Sprintf("%d %q %q %+v", got.status, got.header.Get(resource.ReasonHeader), got.body, got.seen))
		}
		// awaitReason may have arrived before the table.
		return results, slices.DeleteFunc(slices.Sorted(maps.Keys(m.xds.Asked())), func(name string) bool { return name == probe })
	}
	want, wantRequested := observe(false)
	got, requested := observe(true)
	statuses := map[string]bool{}
	for i, head := range heads {
		statuses[want[i][:3]] = true
		if got[i] != want[i] {
			t.Errorf("%q: got %s, want %s", head, got[i], want[i])
		}
	}
	if !slices.Equal(requested, wantRequested) {
		t.Errorf("Envoy requested %q, want %q", requested, wantRequested)
	}
	if !statuses["200"] || !statuses["404"] || !statuses["503"] {
		t.Errorf("the requests cover only the statuses %v", statuses)
	}
}

// awaitReason waits until a request gets a response with this reason.
func (m *mesh) awaitReason(client *meshPod, authority, reason string) {
	m.Helper()
	c := client.newHTTP1Client(m)
	m.envoy.Eventually(authority+" gets the reason "+reason, func() bool {
		return m.sendRequest(c, authority).header.Get(resource.ReasonHeader) == reason
	})
}

// While the registrar is down, the index refuses an unserved port of a service that the node has never called,
// and a foreign host, without waiting for a cluster.
func TestWireIndexWithoutRegistrar(t *testing.T) {
	t.Parallel()
	m, client := newPaymentsMeshWith(t, true)
	m.awaitReason(client, "payments.aether.internal:1", outcome.ReasonUnservedPort)
	m.xds.Stop()
	for name, want := range map[string]string{
		"payments.aether.internal:7777": "503 " + outcome.ReasonUnservedPort, "payments.default.aether.internal:5432": "503 " + outcome.ReasonUnservedPort, "example.com": "404 " + outcome.ReasonUnknownName,
	} {
		got := m.sendRequest(client.newHTTP1Client(t), name)
		if text := fmt.Sprint(got.status, " ", got.header.Get(resource.ReasonHeader)); text != want {
			t.Errorf("%s: got %s, want %s", name, text, want)
		}
	}
	m.checkNoTimeouts()
}

// The index works at the caps. A virtual host for one port overrides it, and leaves the other ports to it. A
// response that began through the index outlives that table and its script.
func TestWireIndexChanges(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	m.indexed, m.atCap, m.subsets.OnlySelectable = true, true, true
	client, pod := m.addPod("client", "client", ""), m.addPod("payments-1", "payments", "8080 9090")
	finish := make(chan struct{})
	pod.ServeHTTP(t, "0.0.0.0:8080", http.NotFoundHandler())
	pod.ServeHTTP(t, "0.0.0.0:9090", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).Flush()
		select {
		case <-finish:
			_, _ = io.WriteString(w, "complete")
		case <-r.Context().Done():
		}
	}))
	m.setService(service{name: "payments", ports: "8080 9090"})
	m.setEndpoints("payments.aether.internal", pod)
	m.setEndpoints("payments.aether.internal:9090", pod)
	m.xds.Sync()
	m.awaitReason(client, "payments.aether.internal:1", outcome.ReasonUnservedPort)
	_, response := client.sendHead(t, "127.0.0.1:15001", "GET / HTTP/1.1\r\nHost: payments.default.aether.internal:9090\r\n\r\n") //nolint:bodyclose // it is closed with its connection

	m.xds.Set(resource.Routes(resource.RouteTable{
		Domain: domain, AtCap: true, Index: []resource.IndexEntry{resource.NewIndexEntry(m.vhosts["payments"])},
		VirtualHosts: []*routev3.VirtualHost{resource.NewVirtualHost(resource.VirtualHost{Name: "one", Domains: []string{"payments.aether.internal:9090"}})},
	}))
	m.xds.Sync()
	close(finish)
	m.awaitReason(client, "payments.aether.internal:9090", outcome.ReasonUnservedPort)
	if got := m.sendRequest(client.newHTTP1Client(t), "payments.aether.internal:8080"); !strings.Contains(got.body, "page not found") {
		t.Errorf("the other port: got %d %q, want the application's response", got.status, got.body)
	}
	if got, err := readResult(response); err != nil || got.body != "complete" {
		t.Errorf("the open response: got %d %q, %v", got.status, got.body, err)
	}
}
