package node

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/pkitest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// `registrar check` asks Envoy about the node's certificates, through the listeners for Services and for mesh
// hostnames. It needs no traffic, reaches no application, and ignores a caller with a bad certificate.
func TestCheckReportsRejectedCertificates(t *testing.T) {
	n := startNode(t, node.Options{})
	readResult := func() string {
		type result struct {
			Name, Found        string
			Problems, Warnings []string
		}
		results := nodetest.QueryRegistrar[[]result](t, n, "check")
		r := results[slices.IndexFunc(results, func(r result) bool { return r.Name == "certificates" })]
		return fmt.Sprintf("problems %s, warnings %s, %s", r.Problems, r.Warnings, r.Found)
	}
	awaitResult := func(want string) {
		t.Helper()
		wait.Within(t, readyTimeout, func() string {
			if got := readResult(); !strings.Contains(got, want) {
				return fmt.Sprintf("got %q, want %q", got, want)
			}
			return ""
		})
	}
	const accepted = "problems [], warnings [], Envoy accepts them"
	unnamed := addServicesPod(t, n, "unnamed")
	awaitResult(accepted)

	named := addPod(t, n, paymentsPod("payments-1", "5432=tcp", "tcp:5432"))
	data := pkitest.NewRoot(t, "stranger").IssueSVID(t, "spiffe://aether.internal/ns/default/sa/unnamed").SecretData(t)
	foreign, err := tls.X509KeyPair(data["tls.crt"], data["tls.key"])
	must(t, err)
	conn, err := dialWithTTL(t, unnamed, listPodAddresses(named, 15008)[0], 64)
	must(t, err)
	_, err = io.ReadAll(tls.Client(conn, &tls.Config{
		InsecureSkipVerify: true, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &foreign, nil },
	}))
	if got := readResult(); got != accepted || !strings.Contains(fmt.Sprint(err), "unknown certificate authority") {
		t.Errorf("after a stranger got %v: %s", err, got)
	}
	removePod(t, unnamed)
	awaitResult(accepted)

	// Go lets this constraint cover subdomains, so the registrar accepts certificates that Envoy rejects.
	root := pkitest.NewRoot(t, "lenient", func(c *pkitest.CA) {
		c.Cert.URIs, c.Cert.PermittedURIDomains = []*url.URL{{Scheme: "spiffe", Host: "aether.internal"}}, []string{"internal"}
	})
	key, err := x509.MarshalPKCS8PrivateKey(root.Key)
	must(t, err)
	must(t, n.Registrar.Stop(t.Context()))
	must(t, os.WriteFile("/var/lib/portolan/ca/ca.pem", slices.Concat(root.PEM(), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})), 0o600))
	must(t, n.StartRegistrar(t.Context()))
	awaitResult(`problems [Envoy rejects the certificates from "CN=lenient" with the TLS alert`)
	if log := named.Servers()[0].Log(); strings.Contains(log, "msg=connection") {
		t.Errorf("a test reached the application:\n%s", log)
	}
}
