package node

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// Certificates with a lifetime of seconds are rotated under load, at both ends of the
// connections. No HTTP/1.1 or HTTP/2 request and no raw TCP connection fails, whether the
// connection is old or new.
func TestRotation(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{"--svid-lifetime=12s"}})
	server := addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	for _, port := range []uint16{8080, 9090, 5432} {
		waitHealthy(t, n, port, 1)
	}
	const duration = 20 * time.Second
	loads := map[string]*load.Load{
		"payments-1:8080": load.Get(t, client, "-duration", duration.String(), "-c", "2", "-rate", "50", "-keepalive=false", "http://payments.aether.internal/"),
		"payments-1:9090": load.Get(t, client, "-duration", duration.String(), "-c", "2", "-rate", "50", "-h2", "http://payments.aether.internal:9090/"),
	}
	type result struct {
		got answer.TCP
		err error
	}
	long := make(chan result, 1)
	go func() {
		got, err := client.TCP(t.Context(), "-duration", duration.String(), "payments.aether.internal:5432")
		long <- result{got, err}
	}()
	// Run until the first certificates have expired, so that new connections must use later ones.
	var seen, held []string // in order of arrival
	deadline := time.Now().Add(time.Minute)
	for len(seen) < 4 || len(held) < 4 {
		if time.Now().After(deadline) {
			t.Fatalf("serials on the wire %v, versions of the client's secret %v: want four of each", seen, held)
		}
		// A new raw connection is a new handshake between the two Envoys.
		if got, err := client.TCP(t.Context(), "payments.aether.internal:5432"); err != nil || got.Error != "" || got.Lines != 1 {
			t.Errorf("a new connection after %d rotations: %+v (%v)", len(seen)-1, got, err)
		}
		if serial := serverSerial(t, server); !slices.Contains(seen, serial) {
			seen = append(seen, serial)
		}
		if version := secretVersion(t, n, "spiffe://aether.internal/ns/default/sa/client"); !slices.Contains(held, version) {
			held = append(held, version)
		}
		got, err := client.Curl(t.Context(), "http://payments.aether.internal/")
		if err != nil || got.Status != 200 {
			t.Errorf("after %d rotations: %s (%v)", len(seen)-1, got, err)
		}
	}
	for server, l := range loads {
		l.Stop(t, load.Want{From: []string{server}})
	}
	if r := <-long; r.err != nil || r.got.Error != "" || r.got.Lines < 10 {
		t.Errorf("the long connection: %+v (%v)", r.got, r.err)
	}
	t.Logf("serials of the server on the wire %v, versions of the client's secret %v", seen, held)
}

// serverSerial returns the serial number of the certificate that the pod's inbound listener
// presents.
func serverSerial(t *testing.T, p *node.Pod) string {
	t.Helper()
	var serial string
	dialer := tls.Dialer{Config: &tls.Config{
		ServerName: "8080", InsecureSkipVerify: true, // the test only reads the certificate
		VerifyPeerCertificate: func(chain [][]byte, _ [][]*x509.Certificate) error {
			leaf, err := x509.ParseCertificate(chain[0])
			if err != nil {
				return err
			}
			serial = leaf.SerialNumber.Text(16)
			if now := time.Now(); now.After(leaf.NotAfter) {
				t.Errorf("the server presents a certificate that expired %v ago", now.Sub(leaf.NotAfter))
			}
			return nil
		},
	}}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	// The server may refuse this client, which has no certificate, after presenting its own.
	if conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(p.IP().String(), "15008")); err == nil {
		_ = conn.Close()
	} else if serial == "" {
		t.Fatal(err)
	}
	return serial
}

// secretVersion returns the version of a secret that the node's Envoy uses.
func secretVersion(t *testing.T, n *node.Node, name string) string {
	t.Helper()
	var dump struct {
		Configs []struct {
			Name    string `json:"name"`
			Version string `json:"version_info"`
		} `json:"configs"`
	}
	text, err := n.EnvoyAdmin(t.Context(), "/config_dump?resource=dynamic_active_secrets")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal([]byte(text), &dump); err != nil {
		t.Fatalf("read Envoy's secrets %q: %v", text, err)
	}
	var names []string
	for _, c := range dump.Configs {
		if c.Name == name {
			return c.Version
		}
		names = append(names, c.Name)
	}
	t.Fatalf("Envoy has no secret %s, only %v", name, names)
	return ""
}
