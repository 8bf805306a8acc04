package resource_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	reportedCaller = `subject_alt_name:{uri:"spiffe://td.test/ns/shop/sa/a"}`
	report         = `tcp_logs:{log_entry:{common_properties:{
		access_log_type:TcpPeriodic
		downstream_direct_remote_address:{socket_address:{address:"10.1.0.3" port_value:40000}}
		downstream_local_address:{socket_address:{address:"10.1.0.2" port_value:15008 network_namespace_filepath:"/run/netns/a"}}
		upstream_remote_address:{socket_address:{address:"10.1.0.2" port_value:5432}}
		upstream_local_address:{socket_address:{address:"fd00::2" port_value:40001}}
		tls_properties:{peer_certificate_properties:{subject_alt_name:{dns:"a.example"} ` + reportedCaller + `}}
		custom_tags:{key:"time" value:"2026-01-02T03:04:05.006Z"}
		custom_tags:{key:"application" value:"[fd00::2]:5432"}
	}}}`
)

// editReport returns the message with one piece of its text replaced.
func editReport(tb testing.TB, old, replacement string) *alsv3.StreamAccessLogsMessage {
	tb.Helper()
	return parseLogText(tb, strings.Replace(report, old, replacement, 1))
}

// Only raw TCP has the hop to the application, and incomplete entries are skipped.
func TestParseOpenCalls(t *testing.T) {
	t.Parallel()
	http := model.OpenCall{
		Netns: "/run/netns/a", Port: 5432, CallerID: "spiffe://td.test/ns/shop/sa/a", At: time.Date(2026, 1, 2, 3, 4, 5, 6e6, time.UTC),
		Client: netip.MustParseAddrPort("10.1.0.3:40000"), Local: netip.MustParseAddrPort("10.1.0.2:15008"),
	}
	tcp := http
	tcp.IsRawTCP = true
	tcp.AppLocal, tcp.App = netip.MustParseAddrPort("[fd00::2]:40001"), netip.MustParseAddrPort("[fd00::2]:5432")
	for kind, want := range map[string]model.OpenCall{"TcpPeriodic": tcp, "DownstreamPeriodic": http} {
		if got := resource.ParseOpenCalls(editReport(t, "TcpPeriodic", kind)); len(got) != 1 || got[0] != want {
			t.Errorf("%s: got %+v, want %+v", kind, got, want)
		}
	}
	for old, replacement := range map[string]string{
		reportedCaller: "", "/run/netns/a": "", "port_value:5432": "", "40000": "70000", "10.1.0.3": "host", "15008": "0", "2026-01-02": "-",
	} {
		if got := resource.ParseOpenCalls(editReport(t, old, replacement)); len(got) != 0 {
			t.Errorf("%q instead of %q: got %+v", replacement, old, got)
		}
	}
}

// The query does not count toward the limit on a path.
func TestParseOpenCallsWithLongPath(t *testing.T) {
	t.Parallel()
	longest := "/" + strings.Repeat("a", 2047)
	for target, want := range map[string]string{longest + "?query": longest, longest + "a": ""} {
		text := strings.Replace(strings.TrimSuffix(report, "}}"), "tcp_logs", "http_logs", 1) + `request:{path:"` + target + `"}}}`
		if got := resource.ParseOpenCalls(parseLogText(t, text)); len(got) != 1 || got[0].Path != want {
			t.Errorf("a target of %d bytes: got %+v", len(target), got)
		}
	}
}

// Another mesh's signer cannot keep a connection open by adding a listed identity to a certificate.
func TestParseOpenCallsWithTwoIdentities(t *testing.T) {
	t.Parallel()
	got := resource.ParseOpenCalls(editReport(t, reportedCaller, reportedCaller+` subject_alt_name:{uri:"spiffe://td.mesh-b/b"}`))
	rule := resourcetest.ParseRule(t, "*=ns/shop/sa/* spiffe://td.mesh-b/*")
	if len(got) != 1 || rule.Allows(got[0].Port, access.Caller{ID: got[0].CallerID}, trustDomain) {
		t.Errorf("got %+v", got)
	}
}

// Every call has the fields that are needed to judge and to reset it.
func FuzzParseOpenCalls(f *testing.F) {
	f.Add([]byte(marshalMessages(f, editReport(f, "", ""))))
	f.Fuzz(func(t *testing.T, data []byte) {
		m := new(alsv3.StreamAccessLogsMessage)
		if proto.Unmarshal(data, m) != nil {
			return
		}
		for _, c := range resource.ParseOpenCalls(m) {
			if c.Netns == "" || c.Port == 0 || c.CallerID == "" || !c.Client.IsValid() || !c.Local.IsValid() {
				t.Errorf("got %+v", c)
			}
		}
	})
}
