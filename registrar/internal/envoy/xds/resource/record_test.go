package resource_test

import (
	"encoding/json"
	"maps"
	"strings"
	"testing"

	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

const recordedRequest = `http_logs:{log_entry:{
	common_properties:{
		start_time:{seconds:1} duration:{nanos:5} route_name:"shop/canary/0"
		upstream_local_address:{socket_address:{address:"10.1.0.3" port_value:40000}}
		custom_tags:{key:"local" value:"out|c1-eth0|shop/web|shop/web-0"}
		custom_tags:{key:"called" value:"h2://shop/payments:9090"}
		custom_tags:{key:"upstream" value:"envoy://relay|http/10.1.0.2:9090"}
		custom_tags:{key:"server" value:"-"}
	}
	protocol_version:HTTP2
	request:{
		authority:"payments:9090" path:"/shop.Payments/Get\x1b?token=secret" user_agent:"secret" request_id:"secret"
		request_headers:{key:":method" value:"POST"} request_headers:{key:"content-type" value:"application/grpc+proto"}
		request_headers:{key:"traceparent" value:"secret"}
	}
	response:{response_code:{value:200} response_trailers:{key:"grpc-status" value:"13"}}
}}`

func parseLogText(tb testing.TB, text string) *alsv3.StreamAccessLogsMessage {
	tb.Helper()
	m := new(alsv3.StreamAccessLogsMessage)
	if err := prototext.Unmarshal([]byte(text), m); err != nil {
		tb.Fatal(err)
	}
	return m
}

// A record keeps no query and no other header, and the reports of open calls are no records.
func TestParseRecords(t *testing.T) {
	t.Parallel()
	const want = `[{"start":"1970-01-01T00:00:01Z","durationNanos":5,"direction":"out",` +
		`"source":{"namespace":"shop","service":"web","pod":"web-0"},"destination":{"namespace":"shop","service":"payments","address":"10.1.0.2"},` +
		`"port":9090,"dialed":"payments:9090","request":{"version":"2","method":"POST","path":"/shop.Payments/Get%1B","route":"shop/canary/0",` +
		`"status":200,"grpc":true,"grpcStatus":13},"failure":"server error"}]`
	if got, err := json.Marshal(resource.ParseRecords(parseLogText(t, recordedRequest), trustDomain)); err != nil || string(got) != want {
		t.Errorf("got  %s, %v\nwant %s", got, err, want)
	}
	if got := resource.ParseRecords(parseLogText(t, report), trustDomain); len(got) > 0 {
		t.Errorf("an open call is recorded as %+v", got)
	}
	if got := resource.ParseOpenCalls(parseLogText(t, recordedRequest)); len(got) > 0 {
		t.Errorf("a record is reported as open: %+v", got)
	}
}

// All text of a record is clean, whatever Envoy sends.
func FuzzParseRecords(f *testing.F) {
	f.Add([]byte(marshalMessages(f, parseLogText(f, recordedRequest))))
	f.Fuzz(func(t *testing.T, data []byte) {
		m := new(alsv3.StreamAccessLogsMessage)
		if proto.Unmarshal(data, m) != nil {
			return
		}
		for _, r := range resource.ParseRecords(m, trustDomain) {
			texts := []string{r.Dialed, r.Reason, string(r.Direction)}
			for _, p := range []record.Party{r.Source, r.Destination} {
				texts = append(texts, p.Namespace, p.Service, p.Pod, p.Identity, p.Address)
			}
			if q := r.Request; q != nil {
				texts = append(texts, q.Method, q.Path, q.Route, q.Traceparent)
			}
			for _, text := range texts {
				if record.CleanText(text, record.MaxPath) != text || r.Request != nil && strings.Contains(r.Request.Path, "?") {
					t.Errorf("%q in %+v", text, r)
				}
			}
		}
	})
}

// The layer is empty while nothing is selected, and a small share is not rounded to nothing.
func TestRecordsRuntime(t *testing.T) {
	t.Parallel()
	if got := resource.RecordsRuntime(record.Selection{Pods: map[string]record.Shares{"a": {}}}).GetLayer().GetFields(); len(got) > 0 {
		t.Errorf("got %v", got)
	}
	got := map[string]float64{}
	for key, value := range resource.RecordsRuntime(record.Selection{
		Node: record.NodeSelection{Traced: true}, Pods: map[string]record.Shares{"a": {All: 1e-9, Failed: 0.5}},
	}).GetLayer().GetFields() {
		got[strings.TrimPrefix(key, "portolan.record_")] = value.GetNumberValue()
	}
	if want := map[string]float64{"any": 1e6, "traced": 1e6, "all|a": 1, "failed|a": 5e5}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A record says whether an injected fault has delayed the request.
func TestParseInjectedDelay(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]bool{"DI": true, "DI,FI": true, "FI": false, "-": false} {
		text := strings.Replace(recordedRequest, "custom_tags:", `custom_tags:{key:"flags" value:"`+flags+`"} custom_tags:`, 1)
		got, err := json.Marshal(resource.ParseRecords(parseLogText(t, text), trustDomain))
		if err != nil || strings.Contains(string(got), `"injectedDelay":true`) != want {
			t.Errorf("flags %s: got %s, %v", flags, got, err)
		}
	}
}
