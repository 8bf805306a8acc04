package federation

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A client without certificates reaches the ports that are exported without TLS: HTTP by hostname, and raw TCP on
// a dedicated port. Pods of the other mesh reach them by their usual names. Other source addresses are rejected,
// and a withdrawn port returns 404.
func TestCallersWithoutTLS(t *testing.T) {
	p := startPair(t, 1)
	consumer, err := p.Consumer.Peer(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	consumer.Session, consumer.Callers = &federationv1alpha1.Session{}, []string{meshes.SecondAddress}
	export := func(exports ...federationv1alpha1.Export) {
		t.Helper()
		consumer.Exports = exports
		if err := p.Owner.Federate(federationv1alpha1.Config{Ingress: []string{meshes.Ingress}, Peers: []federationv1alpha1.Peer{consumer}}); err != nil {
			t.Fatal(err)
		}
	}
	web := federationv1alpha1.Export{Service: "payments.shop", Ports: []uint16{8080, 9090}, Cleartext: true}
	export(web, federationv1alpha1.Export{Service: "payments.shop", Ports: []uint16{5432}, Cleartext: true, CleartextPort: 15432})
	owner, err := p.Owner.Peer(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	owner.Session, owner.Addresses, owner.Cleartext = &federationv1alpha1.Session{Address: meshes.Sessions}, []string{meshes.FirstAddress}, true
	if err := p.Consumer.Federate(federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{owner}}); err != nil {
		t.Fatal(err)
	}

	const caller = " for spiffe://mesh-a.example/ns/portolan-system/sa/portolan-ingress"
	wait.Within(t, waitTimeout, func() string {
		return describeMismatch(callPlain(t, p.Consumer, payments), "200 payments-1:8080"+caller)
	})
	if got := callPlain(t, p.Consumer, "p9090."+payments); got != "200 payments-1:9090"+caller {
		t.Errorf("port 9090: %s", got)
	}
	checkClosedWithoutResponse(t, p.Owner, payments)
	if got, err := readBanner(t.Context(), p.Consumer); err != nil || !strings.Contains(got, "payments-1") {
		t.Errorf("raw TCP: %q, %v", got, err)
	}
	for address, port := range map[string]uint16{payments: 8080, payments + ":9090": 9090} {
		wait.Within(t, waitTimeout, func() string {
			got, err := p.client.Curl(t.Context(), "http://"+address+"/")
			if err != nil {
				return err.Error()
			}
			return describeMismatch(fmt.Sprintf("%d %s:%d for %s", got.Status, got.Echo.Pod, got.Echo.Port, parseCallerURI(got.Echo.XFCC)), fmt.Sprintf("200 payments-1:%d%s", port, caller))
		})
	}

	web.Ports = []uint16{9090}
	export(web)
	wait.Within(t, waitTimeout, func() string { return describeMismatch(callPlain(t, p.Consumer, payments), "404") })
	if got := callPlain(t, p.Consumer, payments+":9090"); got != "200 payments-1:9090"+caller {
		t.Errorf("port 9090, which stays: %s", got)
	}
}

func describeMismatch(got, want string) string {
	if got == want {
		return ""
	}
	return "got " + got + ", want " + want
}

// callPlain sends a cleartext request from the mesh's node to the owner's ingress. It returns the status, the
// responding pod and the caller identity that the pod saw.
func callPlain(t *testing.T, from *meshes.Mesh, host string) string {
	t.Helper()
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return from.Dial(ctx, meshes.FirstAddress+":15480")
	}}
	response, err := (&http.Client{Transport: transport, Timeout: responseTimeout}).Get("http://" + host)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Sprint(response.StatusCode)
	}
	var got answer.Echo
	if err := json.NewDecoder(response.Body).Decode(&got); err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%d %s:%d for %s", response.StatusCode, got.Pod, got.Port, parseCallerURI(got.XFCC))
}

// checkClosedWithoutResponse checks that the owner's ingress closes a connection from the mesh's node without
// sending a byte. It uses no HTTP client, whose error depends on whether the close arrives before the request is sent.
func checkClosedWithoutResponse(t *testing.T, from *meshes.Mesh, host string) {
	t.Helper()
	conn, err := from.Dial(t.Context(), meshes.FirstAddress+":15480")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(responseTimeout))
	_, _ = fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\n\r\n", host)
	if got, err := io.ReadAll(conn); len(got) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a caller with another address got %q, %v; want a closed connection", got, err)
	}
}

// parseCallerURI returns the caller's identity in x-forwarded-client-cert.
func parseCallerURI(xfcc string) string {
	_, id, _ := strings.Cut(xfcc, "URI=")
	return id
}

// readBanner returns what the owner's database sends first.
func readBanner(ctx context.Context, from *meshes.Mesh) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	conn, err := from.Dial(ctx, meshes.FirstAddress+":15432")
	if err != nil {
		return "", err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	return bufio.NewReader(conn).ReadString('\n')
}
