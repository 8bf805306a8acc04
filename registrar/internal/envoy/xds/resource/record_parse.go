package resource

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	"google.golang.org/grpc/codes"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// ParseRecords returns the completed calls in a message of Envoy's access log service. It keeps no query, and no header
// but traceparent. trustDomain is this mesh's trust domain.
func ParseRecords(m *alsv3.StreamAccessLogsMessage, trustDomain string) []record.Record {
	var out []record.Record
	for _, entry := range m.GetHttpLogs().GetLogEntry() {
		if r, ok := parseParties(entry.GetCommonProperties(), trustDomain); ok {
			addRequest(&r, entry)
			out = append(out, r)
		}
	}
	for _, entry := range m.GetTcpLogs().GetLogEntry() {
		if r, ok := parseParties(entry.GetCommonProperties(), trustDomain); ok {
			addConnection(&r, entry.GetCommonProperties())
			out = append(out, r)
		}
	}
	return out
}

// readTag returns "" for a tag without a value.
func readTag(entry *datav3.AccessLogCommon, name string) string {
	if value := entry.GetCustomTags()[name]; value != "-" {
		return value
	}
	return ""
}

func cleanName(text string) string { return record.CleanText(text, record.MaxName) }

func parsePortText(text string) uint16 {
	if number, err := strconv.ParseUint(text, 10, 16); err == nil {
		return uint16(number)
	}
	return 0
}

// parseParties returns the fields that requests and connections share. It returns false for another logger's entry.
func parseParties(entry *datav3.AccessLogCommon, trustDomain string) (record.Record, bool) {
	parts := strings.SplitN(readTag(entry, localTag), "|", 4)
	if len(parts) != 4 {
		return record.Record{}, false
	}
	r := record.Record{
		Direction: record.Direction(parts[0]), Attachment: parts[1],
		Start: entry.GetStartTime().AsTime(), Duration: max(entry.GetDuration().AsDuration(), 0),
	}
	namespace, service := stats.ParseService(parts[2])
	_, pod, _ := strings.Cut(parts[3], "/")
	local := record.Party{Namespace: cleanName(namespace), Service: cleanName(service), Pod: cleanName(pod)}
	if r.Direction == record.Outbound {
		r.Source = local
		r.Destination, r.Port = parseServer(entry, trustDomain)
		return r, true
	}
	id := parseCallerID(entry.GetTlsProperties().GetPeerCertificateProperties())
	// The other remote address is taken from x-forwarded-for, which the caller controls.
	r.Source, r.Destination = buildParty(id, id, parseAddress(entry.GetDownstreamDirectRemoteAddress()), trustDomain), local
	r.Port = parsePortText(cmp.Or(readTag(entry, chainPortTag), readTag(entry, portTag)))
	return r, r.Direction == record.Inbound
}

// parseServer returns the destination of an outbound call. Only its certificate names the server at a pod's address.
func parseServer(entry *datav3.AccessLogCommon, trustDomain string) (record.Party, uint16) {
	// An endpoint behind a listener inside Envoy is logged as envoy://<listener>/<address>.
	upstream := readTag(entry, upstreamTag)
	address, _ := netip.ParseAddrPort(upstream[strings.LastIndex(upstream, "/")+1:])
	id := readTag(entry, serverTag)
	_, called, ok := strings.Cut(readTag(entry, calledTag), "://")
	if !ok {
		return buildParty(id, id, address, trustDomain), parseAddress(entry.GetDownstreamLocalAddress()).Port()
	}
	service, number := stats.SplitCalled(called)
	return buildParty(service, id, address, trustDomain), parsePortText(number)
}

// buildParty returns the remote party of a call. name is a service or a SPIFFE ID.
func buildParty(name, id string, address netip.AddrPort, trustDomain string) record.Party {
	namespace, service := stats.ParseParty(name, trustDomain)
	out := record.Party{Namespace: cleanName(namespace), Service: cleanName(service), Identity: cleanName(id)}
	if address.IsValid() {
		out.Address = cleanName(address.Addr().Unmap().String())
	}
	return out
}

func addConnection(r *record.Record, entry *datav3.AccessLogCommon) {
	isInbound := r.Direction == record.Inbound
	if isInbound && entry.GetResponseFlags().GetNoClusterFound() { // see buildPortSelector
		r.Reason = outcome.ReasonNotAllowed
		return
	}
	r.Failure = outcome.ClassifyConnection(readTag(entry, flagsTag), isInbound)
	if dialed := parseAddress(entry.GetDownstreamLocalAddress()); !isInbound && dialed.IsValid() {
		r.Dialed = cleanName(dialed.String())
	}
}

func addRequest(r *record.Record, entry *datav3.HTTPAccessLogEntry) {
	common, headers, response := entry.GetCommonProperties(), entry.GetRequest().GetRequestHeaders(), entry.GetResponse()
	r.Request = &record.Request{
		Version: formatVersion(entry.GetProtocolVersion()), Status: int(response.GetResponseCode().GetValue()),
		Method: record.CleanText(headers[methodHeader], record.MaxMethod), Path: record.CleanPath(entry.GetRequest().GetPath()),
		IsGRPC: strings.HasPrefix(headers[contentTypeHeader], grpcContentType), Traceparent: record.CleanTraceparent(headers[traceHeader]),
	}
	r.Reason = cleanName(response.GetResponseHeaders()[ReasonHeader])
	r.Request.InjectedDelay = slices.Contains(strings.Split(readTag(common, flagsTag), ","), flagDelayed)
	route := readTag(common, entryTag)
	if r.Direction == record.Outbound {
		route, r.Dialed = common.GetRouteName(), cleanName(strings.TrimSuffix(entry.GetRequest().GetAuthority(), absentHost))
		if r.Request.Status == 0 && common.GetUpstreamLocalAddress() == nil && r.Request.Method != "" { // as in reasonAtSource
			r.Reason = outcome.ReasonUnreachedPod
		}
	}
	if strings.Contains(route, "/") { // the mesh's own routes and actions have no slash
		r.Request.Route = cleanName(route)
	}
	result := outcome.Request{Code: r.Request.Status, Flags: readTag(common, flagsTag), Reason: r.Reason, AtDestination: r.Direction == record.Inbound}
	if r.Request.IsGRPC {
		result.GRPCStatus = addGRPCStatus(r.Request, response)
	}
	r.Failure = result.Classify()
}

// addGRPCStatus sets the status that the response has, and returns the status that the metrics count.
func addGRPCStatus(r *record.Request, response *datav3.HTTPResponseProperties) string {
	text := cmp.Or(response.GetResponseTrailers()[grpcStatusHeader], response.GetResponseHeaders()[grpcStatusHeader])
	if status, err := strconv.ParseUint(text, 10, 8); err == nil {
		r.GRPCStatus = new(int(status))
		return text
	}
	if r.Status == 200 {
		return strconv.Itoa(int(codes.Unknown))
	}
	return ""
}

func formatVersion(v datav3.HTTPAccessLogEntry_HTTPVersion) string {
	return map[datav3.HTTPAccessLogEntry_HTTPVersion]string{
		datav3.HTTPAccessLogEntry_HTTP10: "1.0", datav3.HTTPAccessLogEntry_HTTP11: "1.1", datav3.HTTPAccessLogEntry_HTTP2: "2",
	}[v]
}
