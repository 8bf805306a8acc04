package resource

import (
	"net/netip"
	"strings"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// reportInterval is how often Envoy reports each open call, and so how long a revoked caller stays connected.
const reportInterval = 10 * time.Second

// maxOpenPath is the longest path by which an open call is judged. Matching longer ones could delay the reports about other
// calls, so such a call is judged like raw TCP.
const maxOpenPath = 2048

// The custom tags of a report.
const (
	// timeTag holds the time of the report. The sum of the call's start and its duration would stay wrong after
	// the clock has been stepped.
	timeTag = "time"
	// applicationTag holds the address that Envoy is connected to. The report's own field has the first address of a
	// dual-stack pod, even if the application listens only on the second.
	applicationTag = "application"
	// socketTag and netnsTag hold the local address of Envoy's socket, and its network namespace. Only a translated listener
	// has them, because the report's own field then has the address that the client dialed.
	socketTag = "socket"
	netnsTag  = "netns"
)

// severalIdentities is the caller of a certificate with more than one URI. No list of identities admits it.
const severalIdentities = "several identities"

// addReports adds the log that reports open calls to the registrar, and keeps these periodic entries out of the other
// logs. Envoy applies a changed access rule only to new calls, so the registrar closes the calls that it revokes.
func (s accessScope) addReports(logs []*accesslogv3.AccessLog) []*accesslogv3.AccessLog {
	const name = "open calls"
	ifPeriodic := func(exclude bool) *accesslogv3.AccessLogFilter {
		return ifLogType(exclude, datav3.AccessLogType_TcpPeriodic, datav3.AccessLogType_DownstreamPeriodic)
	}
	for _, l := range logs {
		restrictLog(l, ifPeriodic(true))
	}
	tags := map[string]string{timeTag: "%EMIT_TIME%", applicationTag: "%UPSTREAM_REMOTE_ADDRESS%"}
	if s.isTranslated {
		tags[socketTag], tags[netnsTag] = "%DOWNSTREAM_DIRECT_LOCAL_ADDRESS%", netnsOfConnection
	}
	if s.isTCP {
		return append(logs, restrictLog(logConnectionsToRegistrar(name, tags), ifPeriodic(false)))
	}
	headers := append(access.MethodOverrideHeaders(), methodHeader, access.UpgradeHeader)
	return append(logs, restrictLog(logRequestsToRegistrar(name, tags, headers, nil), ifPeriodic(false)))
}

// ParseOpenCalls returns the open calls in a message of Envoy's access log service. It skips the entries of
// connections that have not reached an application.
func ParseOpenCalls(m *alsv3.StreamAccessLogsMessage) []model.OpenCall {
	var out []model.OpenCall
	for _, entry := range m.GetTcpLogs().GetLogEntry() {
		if call, ok := parseOpenCall(entry.GetCommonProperties()); ok {
			out = append(out, call)
		}
	}
	for _, entry := range m.GetHttpLogs().GetLogEntry() {
		if call, ok := parseOpenCall(entry.GetCommonProperties()); ok {
			headers := entry.GetRequest().GetRequestHeaders()
			call.Method = headers[methodHeader]
			if path, _, _ := strings.Cut(entry.GetRequest().GetPath(), "?"); len(path) <= maxOpenPath {
				call.Path = path
			}
			call.OverridesMethod = access.OverridesMethod(call.Method, headers)
			out = append(out, call)
		}
	}
	return out
}

func parseOpenCall(entry *datav3.AccessLogCommon) (model.OpenCall, bool) {
	at, err := time.Parse(time.RFC3339Nano, entry.GetCustomTags()[timeTag])
	call := model.OpenCall{
		Netns:    entry.GetDownstreamLocalAddress().GetSocketAddress().GetNetworkNamespaceFilepath(),
		Port:     parseAddress(entry.GetUpstreamRemoteAddress()).Port(),
		CallerID: parseCallerID(entry.GetTlsProperties().GetPeerCertificateProperties()),
		// The other remote address is taken from x-forwarded-for, which the caller controls.
		Client: parseAddress(entry.GetDownstreamDirectRemoteAddress()),
		Local:  parseAddress(entry.GetDownstreamLocalAddress()),
		At:     at,
	}
	call.ByHostname = strings.HasPrefix(strings.TrimPrefix(entry.GetUpstreamCluster(), framedPrefix), appClusterPrefix)
	if netns, ok := entry.GetCustomTags()[netnsTag]; ok {
		local, _ := netip.ParseAddrPort(entry.GetCustomTags()[socketTag])
		call.Netns, call.Local = netns, unmap(local)
	}
	if call.IsRawTCP = entry.GetAccessLogType() == datav3.AccessLogType_TcpPeriodic; call.IsRawTCP {
		app, _ := netip.ParseAddrPort(entry.GetCustomTags()[applicationTag])
		call.AppLocal, call.App = parseAddress(entry.GetUpstreamLocalAddress()), unmap(app)
	}
	return call, err == nil && call.Netns != "" && call.Port != 0 && call.CallerID != "" && call.Client.IsValid() && call.Local.IsValid()
}

func parseCallerID(certificate *datav3.TLSProperties_CertificateProperties) string {
	id := ""
	for _, name := range certificate.GetSubjectAltName() {
		if name.GetUri() == "" {
			continue
		}
		if id != "" {
			return severalIdentities
		}
		id = name.GetUri()
	}
	return id
}

// parseAddress returns the zero value unless a is an IP address with a port.
func parseAddress(a *corev3.Address) netip.AddrPort {
	address, err := netip.ParseAddr(a.GetSocketAddress().GetAddress())
	number := a.GetSocketAddress().GetPortValue()
	if err != nil || number == 0 || number > 65535 {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(address.Unmap(), uint16(number))
}
