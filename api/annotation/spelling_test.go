package annotation

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Blanks, case, aliases and bare addresses give the same result as the canonical value.
func TestAcceptedSpellings(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ key, value, canonical string }{
		{KeyManaged, "True", "true"},
		{KeyManaged, " FALSE\n", "false"},
		{KeyPorts, "9090 = h2", "9090=h2"},
		{KeyPorts, "8080, 9090=\tH2C, 5432 =tcp", "8080,9090=h2,5432=tcp"},
		{KeyPorts, "1=h2c,2=HTTP/2,3=kubernetes.io/h2c", "1=h2,2=h2,3=h2"},
		{KeyPorts, "1=h1,2=http1,3=http1.1,4=http/1,5=HTTP/1.1,6=ws,7=WebSocket,8=kubernetes.io/ws", "1,2,3,4,5,6,7,8"},
		{KeyService, "Payments", "payments"},
		{KeyExportTo, "Mesh-B, mesh-b", "mesh-b"},
		{KeyExportTo, "None", "none"},
		{KeyUpstreams, "Stock.Shop, ORDERS", "orders,stock.shop"},
		{KeyHostRouting, "Destination", "destination"},
		{KeyHostRouting, "AUTHORITY", "authority"},
		{KeyExcludeRanges, "10.0.0.5", "10.0.0.5/32"},
		{KeyExcludeRanges, "0.0.0.0, ::", "0.0.0.0/32,::/128"},
		{KeyExcludeRanges, "FD00::5, 10.0.0.0 / 8", "fd00::5/128,10.0.0.0/8"},
		{KeyRedirectAll, "False", "false"},
		{KeyRedirectAll, "FALSE", "false"},
	} {
		got, err := Parse(map[string]string{tt.key: tt.value})
		want, wantErr := Parse(map[string]string{tt.key: tt.canonical})
		if diff := cmp.Diff(want, got, compare); err != nil || wantErr != nil || diff != "" {
			t.Errorf("%s=%q: %v\n%s", tt.key, tt.value, errors.Join(err, wantErr), diff)
		}
	}
}

// A value in another notation gets one error, which shows the complete value with the same meaning.
func TestSuggestedValues(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ key, value, want string }{
		{KeyPorts, "5432/tcp", "5432=tcp"},
		{KeyPorts, "grpc:9090", "9090=h2"},
		{KeyPorts, "[8080, 9090]", "8080,9090"},
		{KeyPorts, "9000-9010", "9000,9001,9002,9003,9004,9005,9006,9007,9008,9009,9010"},
		{KeyPorts, "8080, 9000 - 9002=TCP", "8080,9000=tcp,9001=tcp,9002=tcp"},
		{KeyPorts, "65534-65535", "65534,65535"},
		{KeyPorts, "8080/http, 9090/grpc, 5432/TCP", "8080,9090=h2,5432=tcp"},
		{KeyPorts, `["8080", "9090=h2"]`, "8080,9090=h2"},
		{KeyPorts, "{http: 8080, grpc: 9090}", "8080,9090=h2"},
		{KeyPorts, "- 8080\n- 9090=h2\n", "8080,9090=h2"},
		{KeyPorts, "[8080 9090]", "8080,9090"},
		{KeyPorts, "8080;9090", "8080,9090"},
		{KeyPorts, ":8080, h2=9090, 9091:http/2, tcp://:5432", "8080,9090=h2,9091=h2,5432=tcp"},
		{KeyPorts, "8080, 443=https, 5432=postgres", "8080,443=tcp,5432=tcp"},
		{KeyPorts, "'none'", "none"},
		{KeyPort, ":8080", "8080"},
		{KeyPort, "8080.0", "8080"},
		{KeyPort, "http:8080", "8080"},
		{KeyManaged, "yes", "true"},
		{KeyManaged, "Disabled", "false"},
		{KeyManaged, `"false"`, "false"},
		{KeyRedirectAll, "off", "false"},
		{KeyService, "Order_Service", "order-service"},
		{KeyWeight, "+10", "10"},
		{KeyMaxConnections, "1e+06", "1000000"},
		{KeyMaxConnections, "010", "10"},
		{KeyMaxConnections, "50k", "50000"},
		{KeyMaxConnections, "10_000", "10000"},
		{KeyHostRouting, "Host", "authority"},
		{KeyExportTo, "[mesh-b, mesh-c]", "mesh-b,mesh-c"},
		{KeyExportTo, "mesh-b mesh_c", "mesh-b,mesh-c"},
		{KeyUpstreams, "payments:9090, shop/stock", "payments,stock.shop"},
		{KeyUpstreams, "http://stock.shop.aether.internal:80/x", "stock.shop"},
		{KeyUpstreams, "stock.shop.svc.cluster.local.", "stock.shop"},
		{KeyExcludePorts, "3306/tcp 25-27", "3306,25,26,27"},
		{KeyExcludeRanges, "10.0.0.0/255.255.0.0", "10.0.0.0/16"},
		{KeyExcludeRanges, "10.1.2.*, 11.*.*.*", "10.1.2.0/24,11.0.0.0/8"},
		{KeyExcludeRanges, "::ffff:10.0.0.5", "10.0.0.5/32"},
		{KeyExcludeRanges, "[fd00:: ::1 10.0.0.0/8]", "fd00::,::1,10.0.0.0/8"},
	} {
		_, err := Parse(map[string]string{tt.key: tt.value})
		if list, _ := errors.AsType[Errors](err); len(list) != 1 || list[0].Fix != "write "+strconv.Quote(tt.want) {
			t.Errorf("%s=%q: got %v, want the suggestion %q", tt.key, tt.value, err, tt.want)
		}
	}
}

// If the whole value cannot be corrected, the fix is limited to what is certain.
func TestPartialSuggestions(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("8080,", 40) + "5432/tcp"
	for _, tt := range []struct {
		in   map[string]string
		want string
	}{
		{map[string]string{KeyPorts: long}, `replace it with "5432=tcp"`},
		{map[string]string{KeyPorts: "5432/tcp,metrics:9090"}, `replace it with "5432=tcp"`},
		{map[string]string{KeyPorts: "metrics:9090"}, `write 1-65535, as in "8080,9090=h2,5432=tcp"`},
		{map[string]string{KeyPorts: "8080:80"}, `write 1-65535, as in "8080,9090=h2,5432=tcp"`},
		{map[string]string{KeyPorts: "9010-9000"}, `write 1-65535, as in "8080,9090=h2,5432=tcp"`},
		{map[string]string{KeyPorts: "53/UDP"}, "leave the port out of the list"},
		{map[string]string{KeyPorts: "9000-9050"}, "list each port, at most 64"},
		{map[string]string{KeyExcludePorts: "1-65535"}, "list each port, at most 64"},
		{map[string]string{KeyPorts: "[8080, 80]", KeyPort: "80"}, `write "8080,80"`},
		{map[string]string{KeyPort: "5432/tcp"}, `replace the key with endpoint.aether.io/ports="5432=tcp"`},
		{map[string]string{KeyPort: "grpc:9090", KeyPorts: "8080"}, `write one number, and list "9090=h2" in endpoint.aether.io/ports`},
		{map[string]string{KeyMetadataPrefix + "App_Version": "v2"}, `name it "app-version"`},
		{map[string]string{KeyService: "\u212aafka"}, `use 1-63 characters: a-z, 0-9, inner "-"`},
		{map[string]string{KeyRedirectAll: "on"}, "remove the key"},
		{map[string]string{KeyExcludeRanges: "10.0.0.0/255.0.255.0"}, `write "10.0.0.0/8" or "fd00::/8"`},
	} {
		_, err := Parse(tt.in)
		if e, ok := errors.AsType[*Error](err); !ok || e.Fix != tt.want {
			t.Errorf("%q: got %v, want the fix %s", tt.in, err, tt.want)
		}
	}
}

// An empty or truncated value is refused for every key: it never counts as absent, as "none" or as
// "all". No suggestion completes it, because the missing part is unknown.
func TestEmptyAndTruncatedValues(t *testing.T) {
	t.Parallel()
	truncated := map[string][]string{
		KeyManaged:        {"tru", "fals"},
		KeyServices:       {"tru", "fals"},
		KeyPort:           {"8080=", "8080/"},
		KeyPorts:          {"8080,", "9090=", "9090 = ", "9090=h", "=h2", "5432/", "grpc:", "9000-", "[8080", "non"},
		KeyService:        {"payments-"},
		KeyWeight:         {"-"},
		KeyExportTo:       {"mesh-b,", "mesh-", "[mesh-b"},
		KeyUpstreams:      {"orders,", "stock.", "shop/"},
		KeyHostRouting:    {"dest"},
		KeyMaxConnections: {"1e"},
		KeyExcludePorts:   {"25,", "25-"},
		KeyOnDemandPorts:  {"25,", "25-", "25-3"},
		KeyExcludeRanges:  {"10.0.0.0/8,", "10.0.0.0/", "10.0.0.", "10.0", "fd00:", "/0"},
		KeyRedirectAll:    {"fals"},
		KeyStrict:         {"tru"},
		KeyAllow:          {"9090="},
		KeyDryRun:         {"9090="},
	}
	for _, key := range ownKeys() {
		if len(truncated[key]) == 0 {
			t.Errorf("%s has no cases", key)
		}
		for _, value := range append(truncated[key], "", " \n", ",", " , ,", "=", "[]", "{}", `""`) {
			got, err := Parse(map[string]string{key: value})
			switch key {
			case KeyServices:
				_, err = ParseServices(value)
			case KeyStrict, KeyAllow, KeyDryRun:
				err = ParseNamespaceAccess(map[string]string{key: value}).Errors
			}
			e, ok := errors.AsType[*Error](err)
			if !ok || e.Key != key {
				t.Errorf("%s=%q: got %+v, %v", key, value, got, err)
			} else if suggestion, ok := extractSuggestion(e); ok {
				t.Errorf("%s=%q: suggests %q", key, value, suggestion)
			}
		}
	}
}

// Removing an empty export-to or ports would select a wider default, so the fix is "none".
func TestEmptyValueFixDoesNotWiden(t *testing.T) {
	t.Parallel()
	for _, key := range []string{KeyExportTo, KeyPorts} {
		for _, value := range []string{"", ","} {
			if _, err := Parse(map[string]string{key: value}); !strings.Contains(fmt.Sprint(err), `write "none"`) {
				t.Errorf("%s=%q: %v", key, value, err)
			}
		}
	}
}

// Subset values are free text: an empty value is a value, and case is kept.
func TestSubsetValuesAreVerbatim(t *testing.T) {
	t.Parallel()
	got, err := Parse(map[string]string{KeyMetadataPrefix + "track": "", KeyMetadataPrefix + "version": "V2,"})
	if diff := cmp.Diff(map[string]string{"track": "", "version": "V2,"}, got.Metadata); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
}

// extractSuggestion returns the complete value that an error suggests.
func extractSuggestion(e *Error) (string, bool) {
	value, err := strconv.Unquote(strings.TrimPrefix(e.Fix, "write "))
	return value, err == nil
}

// FuzzSuggestion checks for one key at a time that messages stay within their limits, and that
// a suggested value is accepted.
func FuzzSuggestion(f *testing.F) {
	for _, value := range []string{"5432/tcp", "{grpc: 9090}", "- 1 - 64\n", "10.*", "::ffff:1.2.3.4/255.0.0.0", "http://a.b:1/", "1e3k", "Yes"} {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		for _, key := range ownKeys() {
			in := map[string]string{key: value}
			_, err := Parse(in)
			checkErrors(t, in, err)
			list, _ := errors.AsType[Errors](err)
			for _, e := range list {
				if suggestion, ok := extractSuggestion(e); ok {
					if _, err := Parse(map[string]string{key: suggestion}); err != nil {
						t.Fatalf("%v, but: %v", e, err)
					}
				}
			}
		}
	})
}
