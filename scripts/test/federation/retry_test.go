package federation

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A request for an imported default port waits for the ingress while the peer withdraws that port. Its retry must not reach
// the new default port, which would serve it, because the peer ignores the port in the Host header.
func TestRetryOfWithdrawnPort(t *testing.T) {
	p, ctx := startMeshPair(t), t.Context()
	var pods []*meshes.Pod
	for _, number := range []uint16{8080, 9090} { // the lower number is the default from the start
		text := fmt.Sprint(number)
		pods = append(pods, addPod(t, p.Owner, node.PodSpec{
			Name: "payments-" + text, Namespace: "shop",
			Annotations: map[string]string{"endpoint.aether.io/service": "payments", "endpoint.aether.io/port": text, "endpoint.aether.io/ports": text},
			Servers:     []node.Server{{Listen: []string{"http:" + text}}},
		}))
	}
	waitHealthy(t, p.Owner, 1)
	client := addPod(t, p.Consumer, node.PodSpec{Name: "client", Annotations: map[string]string{"endpoint.aether.io/ports": "none"}})
	if err := p.Export(ctx, federationv1alpha1.Export{Service: "payments.shop"}); err != nil {
		t.Fatal(err)
	}
	if err := meshes.WaitImported(ctx, client.Client, payments); err != nil {
		t.Fatal(err)
	}
	runNft := func(command string) string {
		t.Helper()
		out, err := p.Owner.Exec(ctx, "nft", command)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}

	runNft("add table inet silent; add chain inet silent in { type filter hook prerouting priority -400; }; " +
		"add rule inet silent in tcp dport 15443 tcp flags syn counter drop")
	var request sync.WaitGroup
	defer request.Wait()
	request.Go(func() {
		got, err := client.Curl(ctx, "http://"+payments+":8080/")
		if err != nil || !strings.HasPrefix(got.String(), "503") {
			t.Errorf("got %s (%v) for port 8080, want a 503", got, err)
		}
	})
	wait.Until(t, "the request waits for the ingress", func() bool { return !strings.Contains(runNft("list table inet silent"), "packets 0 ") })
	if err := pods[0].Delete(ctx); err != nil {
		t.Fatal(err)
	}
	runNft("delete table inet silent")
	wait.Until(t, "a request without a port reaches the new default port", func() bool {
		got, err := client.Curl(ctx, "http://"+payments+"/")
		return err == nil && got.String() == "200 payments-9090:9090"
	})
}
