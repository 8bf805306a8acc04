package federation

import (
	"context"
	"encoding/base64"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A rotation stops before the new CA signs, until the user confirms that the peer trusts the new root. It survives a
// restart of the registrar, and no call from the peer fails. Afterward, calls and the session work without the old root.
func TestCARotation(t *testing.T) {
	p := startPair(t, 1)
	rotate := func(args ...string) (string, error) {
		return p.Owner.Registrar(t.Context(), append([]string{"ca", "rotate", "--admin-socket=/run/portolan/admin.sock"}, args...)...)
	}
	// Each raw TCP connection has its own handshake. HTTP requests would share a connection between the meshes.
	calls := callSteadily(t, p.client, "tcp://"+payments+":5432?rate=10", "http://"+payments+":8080?rate=10&fresh=true")
	calls.AwaitCalls(t, 10)

	_, err := rotate()
	if err == nil || !strings.Contains(err.Error(), "exit status 2") || !strings.Contains(err.Error(), "must trust the new root before it is used: mesh-b") {
		t.Fatalf("without a confirmation: %v", err)
	}
	confirmation := regexp.MustCompile(`--peers-trust=\w+`).FindString(err.Error())
	if err := p.Owner.StopRegistrar(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := p.Owner.StartRegistrar(t.Context()); err != nil {
		t.Fatal(err)
	}
	copyRoots(t, p, 2)
	out, err := rotate(confirmation)
	if err != nil || !strings.Contains(out, "Continuing the rotation") || !strings.Contains(out, "To remove the old root from mesh-b") {
		t.Fatalf("%s%v", out, err)
	}
	t.Log(out)
	copyRoots(t, p, 1)
	if err := p.Consumer.StopRegistrar(t.Context()); err != nil { // so that the session needs a new handshake
		t.Fatal(err)
	}
	if err := p.Consumer.StartRegistrar(t.Context()); err != nil {
		t.Fatal(err)
	}
	awaitSynced(t, p.Consumer, "mesh-a")
	calls.AwaitCalls(t, 10)
	calls.Stop(t, load.Want{})
}

// copyRoots gives the owner's roots to the consumer, and waits until its Envoy has them.
func copyRoots(t *testing.T, p testPair, count int) {
	t.Helper()
	peer, err := p.Owner.Peer(t.Context())
	if got := strings.Count(peer.Roots, "BEGIN"); err != nil || got != count {
		t.Fatalf("the owner has %d roots, want %d: %v", got, count, err)
	}
	if err := p.Import(t.Context()); err != nil {
		t.Fatal(err)
	}
	admin := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", p.Consumer.Path("/run/portolan/envoy/admin.sock"))
	}}}
	wait.Until(t, "the consumer's Envoy has the roots", func() bool {
		response, err := admin.Get("http://envoy/config_dump?resource=dynamic_active_secrets")
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		dump, _ := io.ReadAll(response.Body)
		return strings.Contains(string(dump), `"`+base64.StdEncoding.EncodeToString([]byte(peer.Roots))+`"`)
	})
}
