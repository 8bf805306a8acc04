package collect

import (
	"context"
	"crypto/tls"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/host/tcpcheck"
	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// handshakeTimeout limits one test handshake, and handshakesTimeout limits all of them.
	handshakeTimeout  = time.Second
	handshakesTimeout = 3 * time.Second
	// maxHandshakes limits the attempts for one certificate. A pod that is at its connection limit gives no result.
	maxHandshakes = 3
	// handshakePort is dialed with the marker. The handshake ends in Envoy, so any port that is not reserved works.
	handshakePort = 1
)

func (c *Check) listSlowCAs() (slow []string) {
	for _, svid := range c.src.Identities.SampleIssuers() {
		slow = append(slow, svid.SlowCAs...)
	}
	return slow
}

// testCertificates asks Envoy to verify one of the node's certificates from each issuer. Envoy's counters cannot replace
// this, because they need traffic, and any caller with a bad certificate can raise them.
func (c *Check) testCertificates(ctx context.Context) (results []check.Handshake) {
	if c.src.Mesh.Missing() != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, handshakesTimeout)
	defer cancel()
	targets := listHandshakeTargets(c.src.Pods.Registered())
	for _, svid := range c.src.Identities.SampleIssuers() {
		if result, ok := presentCertificate(ctx, svid, targets); ok {
			results = append(results, result)
		}
	}
	return results
}

// presentCertificate returns the verdict of the first target that gives one.
func presentCertificate(ctx context.Context, svid identity.SVID, targets []tcpcheck.Handshake) (check.Handshake, bool) {
	certificate, err := tls.X509KeyPair(svid.ChainPEM, svid.KeyPEM)
	if err != nil {
		return check.Handshake{}, false
	}
	for _, h := range targets {
		h.Certificate = certificate
		attempt, cancel := context.WithTimeout(ctx, handshakeTimeout)
		alert, err := h.Run(attempt)
		cancel()
		if err == nil {
			return check.Handshake{Issuer: certificate.Leaf.Issuer.String(), Alert: alert}, true
		}
	}
	return check.Handshake{}, false
}

// listHandshakeTargets returns inbound listeners of the oldest pods, which are the least likely to be starting. Each pod
// dials itself, so no NetworkPolicy applies.
func listHandshakeTargets(pods []model.Pod) (targets []tcpcheck.Handshake) {
	for _, p := range slices.SortedFunc(slices.Values(pods), func(a, b model.Pod) int { return a.Since.Compare(b.Since) }) {
		var number uint16
		switch {
		case len(p.Ports) > 0:
			number = port.MeshInbound
		case !p.Services.HasListeners():
			continue
		case p.Services.Marked:
			number = handshakePort
		default:
			number = port.ServicesInbound
		}
		to := netip.AddrPortFrom(p.Addresses[0], number)
		targets = append(targets, tcpcheck.Handshake{Netns: p.Netns, To: to, ServerName: resource.FormatTestServerName(to.Addr())})
	}
	return targets[:min(len(targets), maxHandshakes)]
}
