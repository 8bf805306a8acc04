package resource

import (
	"net/netip"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	filterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/cert_mappers/filter_state_override/v3"
	ondemandsecretv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/cert_selectors/on_demand_secret/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	tlsSocket = "envoy.transport_sockets.tls"
	// identityKey is the filter state key for the name of the client certificate; the on-demand selector reads
	// it.
	identityKey = "envoy.tls.certificate_mappers.on_demand_secret"
)

// serverTLS terminates the mesh's mTLS with the pod's certificate. It accepts every client with a certificate
// of the trust domain clients. Sessions are not resumed, because a resumed session would outlive the bundle
// that verified it. alpn is empty for chains without HTTP.
func serverTLS(id model.Identity, clients string, alpn ...string) *corev3.TransportSocket {
	common := commonTLS(clients, anyIdentityOf(clients)...)
	common.AlpnProtocols = alpn
	common.TlsCertificateSdsSecretConfigs = inboundCertificate(id)
	return &corev3.TransportSocket{Name: tlsSocket, ConfigType: &corev3.TransportSocket_TypedConfig{
		TypedConfig: packAny(&tlsv3.DownstreamTlsContext{
			CommonTlsContext:                 common,
			RequireClientCertificate:         wrapBool(true),
			DisableStatefulSessionResumption: true,
			SessionTicketKeysType:            &tlsv3.DownstreamTlsContext_DisableStatelessSessionResumption{DisableStatelessSessionResumption: true},
		}),
	}}
}

// FormatTestServerName returns an SNI that, together with an ALPN, selects an HTTP chain in each inbound listener at a
// pod's address.
func FormatTestServerName(pod netip.Addr) string {
	return "1." + httpLabel + "." + pod.Unmap().String()
}

// inboundCertificate refers to the certificate for connections to an identity's pods. Envoy shares
// the secret only between references that are equal.
func inboundCertificate(id model.Identity) []*tlsv3.SdsSecretConfig {
	return []*tlsv3.SdsSecretConfig{{Name: InboundSecret(id), SdsConfig: adsSource()}}
}

// clientTLS opens mTLS to a service with the certificate of the calling pod, which Envoy has already
// (CertificateCluster). The selector reads the secret's name from the connection, so the cluster does not
// depend on local pods, and a connection pool is used for one identity only. The server must have one of the
// service's identities; the SNI selects the port and does not authenticate anything. For HTTP, Envoy sets the ALPN to
// the protocol of the pool.
func clientTLS(c ServiceCluster) *corev3.TransportSocket {
	if c.SNI == "" { // only an imported port may be without TLS
		return buildPlaintextSocket(c.Protocol.Class())
	}
	common := selectingTLS(c.TrustDomain, exactSANs(c.Identities))
	if c.Frames {
		common.AlpnProtocols = listOffers(c.Protocol.Class())
	}
	return upstreamTLS(&tlsv3.UpstreamTlsContext{CommonTlsContext: common, Sni: c.SNI})
}

// endpointTLS is like clientTLS, but each endpoint's hostname is its SNI. Without identities it accepts no server.
func endpointTLS(trustDomain string, identities []string, class port.Class) *corev3.TransportSocket {
	if len(identities) == 0 { // Envoy would accept every server
		identities = []string{"spiffe://" + trustDomain + "/" + noIdentity}
	}
	common := selectingTLS(trustDomain, exactSANs(identities))
	common.AlpnProtocols = listOffers(class)
	return upstreamTLS(&tlsv3.UpstreamTlsContext{CommonTlsContext: common, AutoHostSni: true})
}

// podAddressTLS is like clientTLS, but accepts every identity of the trust domain. The listener sets the SNI.
func podAddressTLS(trustDomain string) *corev3.TransportSocket {
	common := selectingTLS(trustDomain, anyIdentityOf(trustDomain))
	common.AlpnProtocols = listOffers(port.ClassTCP)
	return upstreamTLS(&tlsv3.UpstreamTlsContext{CommonTlsContext: common})
}

// prefetchTLS makes Envoy fetch both certificates of an identity when it receives the cluster, and keep them as
// long as it has the cluster. It uses a selector for the outbound certificate, because Envoy shares a
// selector's secrets only with other selectors, and a plain reference's secrets (as in serverTLS) only with
// other plain references. Port 0 is never served, so a connection would fail.
func prefetchTLS(id model.Identity) *corev3.TransportSocket {
	common := selectingTLS(id.TrustDomain, exactSANs([]string{id.SPIFFE()}), OutboundSecret(id))
	common.TlsCertificateSdsSecretConfigs = inboundCertificate(id)
	return upstreamTLS(&tlsv3.UpstreamTlsContext{CommonTlsContext: common, Sni: "0"})
}

// selectingTLS configures mTLS with the certificate of the calling pod to a server that has one of the SANs.
// All selectors have the same source, because otherwise they would not share secrets.
func selectingTLS(trustDomain string, sans []*tlsv3.SubjectAltNameMatcher, held ...string) *tlsv3.CommonTlsContext {
	common := commonTLS(trustDomain, sans...)
	common.CustomTlsCertificateSelector = packExtension("envoy.tls.certificate_selectors.on_demand_secret", &ondemandsecretv3.Config{
		ConfigSource: adsSource(),
		CertificateMapper: packExtension("envoy.tls.upstream_certificate_mappers.filter_state_override",
			&filterstatev3.Config{DefaultValue: noIdentity}),
		PrefetchSecretNames: held,
	})
	return common
}

// upstreamTLS wraps the context, and turns off session resumption: a session must not be resumed under another
// identity.
func upstreamTLS(c *tlsv3.UpstreamTlsContext) *corev3.TransportSocket {
	c.MaxSessionKeys = wrapUint32(0)
	return &corev3.TransportSocket{Name: tlsSocket, ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: packAny(c)}}
}

// commonTLS configures TLS 1.3 with a peer whose certificate chains to the trust domain's bundle and has one of
// the SANs.
func commonTLS(trustDomain string, sans ...*tlsv3.SubjectAltNameMatcher) *tlsv3.CommonTlsContext {
	return &tlsv3.CommonTlsContext{
		TlsParams: &tlsv3.TlsParameters{
			TlsMinimumProtocolVersion: tlsv3.TlsParameters_TLSv1_3,
			TlsMaximumProtocolVersion: tlsv3.TlsParameters_TLSv1_3,
		},
		ValidationContextType: &tlsv3.CommonTlsContext_CombinedValidationContext{
			CombinedValidationContext: &tlsv3.CommonTlsContext_CombinedCertificateValidationContext{
				DefaultValidationContext:         &tlsv3.CertificateValidationContext{MatchTypedSubjectAltNames: sans},
				ValidationContextSdsSecretConfig: &tlsv3.SdsSecretConfig{Name: BundleSecret(trustDomain), SdsConfig: adsSource()},
			},
		},
	}
}

// exactSANs matches SPIFFE IDs as URIs, and everything else as DNS names.
func exactSANs(sans []string) []*tlsv3.SubjectAltNameMatcher {
	out := make([]*tlsv3.SubjectAltNameMatcher, 0, len(sans))
	for _, san := range slices.Compact(slices.Sorted(slices.Values(sans))) {
		exact := &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: san}}
		if strings.HasPrefix(san, "spiffe://") {
			out = append(out, uriSAN(exact))
		} else {
			out = append(out, &tlsv3.SubjectAltNameMatcher{SanType: tlsv3.SubjectAltNameMatcher_DNS, Matcher: exact})
		}
	}
	return out
}

// anyIdentityOf matches every SPIFFE ID of the trust domain.
func anyIdentityOf(trustDomain string) []*tlsv3.SubjectAltNameMatcher {
	return []*tlsv3.SubjectAltNameMatcher{uriSAN(&matcherv3.StringMatcher{
		MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: "spiffe://" + trustDomain + "/"},
	})}
}

func uriSAN(m *matcherv3.StringMatcher) *tlsv3.SubjectAltNameMatcher {
	return &tlsv3.SubjectAltNameMatcher{SanType: tlsv3.SubjectAltNameMatcher_URI, Matcher: m}
}
