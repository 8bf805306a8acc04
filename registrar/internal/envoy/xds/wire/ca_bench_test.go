package wire_test

import (
	"crypto/elliptic"
	"io"
	"net"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/scripts/harness/pkitest"
)

// Measures Envoy's CPU time for both hops of a new raw TCP connection, by the keys of a company's root and intermediate.
// Each kind of key has its own Envoy, and they alternate.
func BenchmarkWireCAKeys(b *testing.B) {
	keys := []struct {
		name    string
		options func() pkitest.Option
	}{
		{"p256", func() pkitest.Option { return pkitest.WithCurve(b, elliptic.P256()) }},
		{"p384", func() pkitest.Option { return pkitest.WithCurve(b, elliptic.P384()) }},
		{"rsa4096", func() pkitest.Option { return pkitest.WithRSA(b, 4096) }},
	}
	meshes, paths := make([]kubeMesh, len(keys)), make([]tcpPath, len(keys))
	for i, key := range keys {
		m := newKubeMesh(b, false, "--concurrency", "1")
		client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("server", "db")
		server.ServeTCP(b, ":5432", func(c *net.TCPConn) { _, _ = io.CopyN(c, c, 2) })
		root := pkitest.NewRoot(b, "root", key.options())
		issuer := root.Issue(b, "issuer", key.options())
		m.xds.Set(resource.Bundle(trustDomain, root.PEM()))
		for _, p := range []*meshPod{client, server} {
			data := issuer.IssueSVID(b, p.spec.Identity.SPIFFE()).SecretData(b)
			secrets := resource.SVID(p.spec.Identity, data["tls.crt"], data["tls.key"])
			m.xds.Set(secrets[0], secrets[1], resource.CertificateCluster(p.spec.Identity, data["tls.crt"]))
		}
		meshes[i], paths[i] = m, tcpPath{name: key.name, client: client, address: m.clusterIP(1, 5432)}
		m.setKubePort(paths[i].address, "db", m.endpointAt(server, 5432))
		_ = paths[i].open(b).Close() // Envoy fetches the cluster
	}
	for b.Loop() {
		for i, m := range meshes {
			paths[i].cpu += paths[i].measureTurn(b, m)
		}
	}
	for _, p := range paths {
		b.ReportMetric(float64(p.cpu)/float64(paths[0].cpu), p.name+"-ratio")
	}
}
