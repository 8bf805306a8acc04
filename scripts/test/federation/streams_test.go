package federation

import (
	"net"
	"net/netip"
	"strconv"
	"testing"
	"time"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
)

// Raw TCP between two meshes ends as a direct connection does, at every size and over a link with a delay. If an Envoy
// is stopped, as at the end of a replacement, the application on its node gets a reset, while the other application gets
// EOF, as docs/reference/protocols.md says.
func TestStreamEnds(t *testing.T) {
	p := startMeshPair(t)
	spec := newServerSpec("payments-1", "payments")
	spec.Servers = []node.Server{{Listen: []string{"http:8080", "h2:9090"}}}
	server := streamtest.Listen(t, addPod(t, p.Owner, spec).Netns(), 5432)
	client := addPod(t, p.Consumer, node.PodSpec{Name: "client", Annotations: map[string]string{"endpoint.aether.io/ports": "none"}})
	streamtest.Delay(t,
		streamtest.Host{Netns: p.Owner.Netns(), Addresses: []netip.Addr{netip.MustParseAddr(meshes.FirstAddress)}},
		streamtest.Host{Netns: p.Consumer.Netns(), Addresses: []netip.Addr{netip.MustParseAddr(meshes.SecondAddress)}}, 2*time.Millisecond)
	if err := p.Export(t.Context(), federationv1alpha1.Export{Service: "payments.shop"}); err != nil {
		t.Fatal(err)
	}
	if err := meshes.WaitImported(t.Context(), client.Client, payments); err != nil {
		t.Fatal(err)
	}
	found, err := client.Lookup(t.Context(), payments)
	if err != nil {
		t.Fatal(err)
	}
	connect := func() streamtest.Pair {
		return server.Connect(t, client.Netns(), net.JoinHostPort(found.Addresses[0], "5432"))
	}

	for c, got := range streamtest.Sweep(connect, streamtest.ListBoundarySizes(2<<20)) {
		if got != (streamtest.Result{Bytes: c.Size, End: streamtest.EOF}) {
			t.Errorf("%s of %d bytes: the reader got %v", c.Direction, c.Size, got)
		}
	}

	open := connect()
	processes, err := p.Consumer.Processes(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Consumer.Exec(t.Context(), "sh", "-c", "kill -TERM "+strconv.Itoa(processes.Envoy)); err != nil {
		t.Fatal(err)
	}
	if near, far := streamtest.Read(open.Client), streamtest.Read(open.Server); near.End != streamtest.Reset || far.End != streamtest.EOF {
		t.Errorf("the client got %v and the server %v, want a reset and EOF", near, far)
	}
}
