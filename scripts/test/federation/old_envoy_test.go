package federation

import (
	"bufio"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// An old Envoy ignores the changed listeners of a withdrawn export, or of a caller without TLS that is no longer listed.
// Their connections close or admit no more requests nevertheless, and those of the other exports stay open.
func TestWithdrawalInOldEnvoy(t *testing.T) {
	p := startPair(t, 1)
	for _, service := range []string{"ledger", "legacy"} {
		addPod(t, p.Owner, newServerSpec(service+"-1", service))
	}
	consumer, err := p.Consumer.Peer(t.Context())
	must(t, err)
	consumer.Session, consumer.Callers = &federationv1alpha1.Session{}, []string{meshes.SecondAddress}
	export := func(exports ...federationv1alpha1.Export) {
		consumer.Exports = append(exports, federationv1alpha1.Export{Service: "payments.shop"},
			federationv1alpha1.Export{Service: "legacy.shop", Ports: []uint16{5432}, Cleartext: true, CleartextPort: 15432})
		must(t, p.Owner.Federate(federationv1alpha1.Config{Ingress: []string{meshes.Ingress}, Peers: []federationv1alpha1.Peer{consumer}}))
	}
	export(federationv1alpha1.Export{Service: "ledger.shop"})
	dialName := func(name string) func() (net.Conn, error) {
		must(t, meshes.WaitImported(t.Context(), p.client.Client, name))
		found, err := p.client.Lookup(t.Context(), name)
		must(t, err)
		return func() (net.Conn, error) {
			return p.client.Dial(t.Context(), "tcp", net.JoinHostPort(found.Addresses[0], "5432"))
		}
	}
	kept, withdrawn := openRaw(t, dialName(payments)), openRaw(t, dialName("ledger.shop.mesh-a.example"))
	cleartext := openRaw(t, func() (net.Conn, error) { return p.Consumer.Dial(t.Context(), meshes.FirstAddress+":15432") })
	// Each idle connection takes one more request, because an old Envoy closes it after the response.
	ledger := newClientTLS("8080.ledger.shop.mesh-b.mesh-a.example", readAuthority(t, p.Consumer).issue(t, "spiffe://mesh-b.example/ns/default/sa/client"))
	var idle []net.Conn
	for range 30 {
		conn, err := p.Consumer.Dial(t.Context(), meshes.Ingress)
		must(t, err)
		idle = append(idle, tls.Client(conn, ledger))
		if got := requestStatus(t, idle[len(idle)-1]); got != http.StatusOK {
			t.Fatalf("a request to the export got %d", got)
		}
	}
	replaced := make(chan error, 1)
	go func() { replaced <- p.Owner.ReplaceEnvoy(t.Context()) }()
	awaitDrain := func() {
		wait.Until(t, "the owner's Envoy drains", func() bool {
			out, _ := p.Owner.Registrar(t.Context(), "status", "--admin-socket=/run/portolan/admin.sock", "-o", "json")
			return strings.Contains(out, `"draining": true`)
		})
	}
	awaitDrain()
	must(t, errors.Join(kept.exchange(), withdrawn.exchange(), cleartext.exchange()))

	consumer.Callers = []string{"192.0.2.1"}
	export()
	for name, c := range map[string]rawConn{"the withdrawn export": withdrawn, "the former caller without TLS": cleartext} {
		must(t, c.SetDeadline(time.Now().Add(waitTimeout)))
		if _, err := c.reader.ReadByte(); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the connection of %s is still open: %v", name, err)
		}
	}
	pace := time.NewTicker(time.Second)
	defer pace.Stop()
	status, last := 0, idle[0]
	for _, conn := range idle[1:] {
		if status != http.StatusForbidden {
			<-pace.C
			status = requestStatus(t, conn)
		}
		_ = conn.Close() // the old Envoy may have closed it
	}
	if status != http.StatusForbidden {
		t.Errorf("a request on an idle connection to the withdrawn export got %d", status)
	}
	must(t, errors.Join(p.Owner.StopRegistrar(t.Context()), p.Owner.StartRegistrar(t.Context())))
	awaitDrain()
	<-pace.C
	if status := requestStatus(t, last); status != http.StatusForbidden {
		t.Errorf("after a restart of the registrar, such a request got %d", status)
	}
	_ = last.Close()
	must(t, kept.exchange())
	must(t, errors.Join(kept.Close(), withdrawn.Close(), cleartext.Close(), <-replaced))
}

// requestStatus sends a request to ledger, and leaves the connection open.
func requestStatus(t *testing.T, conn net.Conn) int {
	t.Helper()
	must(t, conn.SetDeadline(time.Now().Add(responseTimeout)))
	_, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: ledger.shop.mesh-a.example\r\n\r\n")
	must(t, err)
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	must(t, err)
	must(t, response.Body.Close())
	return response.StatusCode
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// rawConn is a connection to a server's tcp port.
type rawConn struct {
	net.Conn

	reader *bufio.Reader
}

// openRaw returns the first connection that gets the server's banner.
func openRaw(t *testing.T, dial func() (net.Conn, error)) (c rawConn) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		conn, err := dial()
		if err != nil {
			return err.Error()
		}
		t.Cleanup(func() { _ = conn.Close() })
		c = rawConn{conn, bufio.NewReader(conn)}
		must(t, conn.SetDeadline(time.Now().Add(responseTimeout)))
		if _, err := c.reader.ReadString('\n'); err != nil {
			return err.Error()
		}
		return ""
	})
	return c
}

// exchange sends a line, and waits for its echo.
func (c rawConn) exchange() error {
	err := c.SetDeadline(time.Now().Add(responseTimeout))
	if err == nil {
		_, err = io.WriteString(c, "ping\n")
	}
	if err == nil {
		_, err = c.reader.ReadString('\n')
	}
	return err
}
