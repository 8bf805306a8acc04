package annotation

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/testdata"
)

func httpPort(n uint16) port.Port { return port.Port{Number: n, Protocol: port.HTTP} }
func h2Port(n uint16) port.Port   { return port.Port{Number: n, Protocol: port.H2} }
func tcpPort(n uint16) port.Port  { return port.Port{Number: n, Protocol: port.TCP} }

// compare lets nil and empty lists be the same and compares prefixes by value.
var compare = cmp.Options{cmpopts.EquateEmpty(), cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })}

// Each set of annotations in the shared file gives the listed ports and default port, or an error that names
// the key, the value, the problem and the fix.
func TestParseValues(t *testing.T) {
	t.Parallel()
	var cases []struct {
		Name        string
		Annotations map[string]string
		Ports       []string
		Default     uint16
		Error       string
	}
	if err := yaml.UnmarshalStrict(testdata.Annotations, &cases); err != nil {
		t.Fatal(err)
	}
	for _, tt := range cases {
		t.Run(fmt.Sprintf("%s %.40q", tt.Name, tt.Annotations), func(t *testing.T) {
			got, err := Parse(tt.Annotations)
			if tt.Error != "" {
				checkRefused(t, tt.Annotations, got, err, tt.Error)
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			var ports []string
			for _, p := range got.Ports {
				ports = append(ports, fmt.Sprintf("%d=%v", p.Number, p.Protocol))
			}
			if !slices.Equal(ports, tt.Ports) || got.Default != tt.Default {
				t.Errorf("ports %v, default %d; want %v, %d", ports, got.Default, tt.Ports, tt.Default)
			}
		})
	}
}

// Exactly 64 ports are accepted and one more is refused, whether it is listed or added by
// the default.
func TestParsePortCount(t *testing.T) {
	t.Parallel()
	list := func(n int) string {
		numbers := make([]string, n)
		for i := range numbers {
			numbers[i] = fmt.Sprint(2000 + i)
		}
		return strings.Join(numbers, ",")
	}
	if got, err := Parse(map[string]string{KeyPorts: list(64) + "," + list(64)}); err != nil || len(got.Ports) != 64 {
		t.Errorf("64 ports, each listed twice: %d, %v", len(got.Ports), err)
	}
	for name, in := range map[string]map[string]string{
		"65 ports":           {KeyPorts: list(65)},
		"64 and the default": {KeyPorts: list(64), KeyPort: "8080"},
		"300 ports":          {KeyPorts: list(300)},
	} {
		if _, err := Parse(in); err == nil || !strings.Contains(err.Error(), "more than 64; serve at most 64 ports per pod") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// OptIn, Managed and Meshed for every combination of the annotations that opt in or out.
func TestOptIn(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		in      map[string]string
		want    Managed
		managed Managed
	}{
		{"nothing", nil, Unset, Unset},
		{"keys of others", map[string]string{"example.org/port": "8080"}, Unset, Unset},
		{"other keys of ours", map[string]string{KeyService: "x", KeyWeight: "0"}, Unset, Unset},
		{"true", map[string]string{KeyManaged: "true"}, Joined, Joined},
		{"false", map[string]string{KeyManaged: "false"}, Out, Out},
		{"false as a YAML block", map[string]string{KeyManaged: "false\n"}, Out, Out},
		{"true as a YAML block", map[string]string{KeyManaged: "true\n"}, Joined, Joined},
		{"port", map[string]string{KeyPort: "8080"}, Joined, Unset},
		{"ports", map[string]string{KeyPorts: "8080"}, Joined, Unset},
		{"none is a port annotation too", map[string]string{KeyPorts: "none"}, Joined, Unset},
		{"bad port", map[string]string{KeyPort: ""}, Joined, Unset},
		{"bad managed", map[string]string{KeyManaged: "yes"}, Joined, Unset},
		{"empty managed", map[string]string{KeyManaged: ""}, Joined, Unset},
		{"false wins over port", map[string]string{KeyManaged: "false", KeyPort: "8080", KeyPorts: "8080"}, Out, Out},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := OptIn(tt.in); got != tt.want {
				t.Errorf("OptIn = %v, want %v", got, tt.want)
			}
			got, _ := Parse(tt.in)
			if got.Managed != tt.managed || got.Meshed != (tt.want == Joined) {
				t.Errorf("Parse: managed %v meshed %v, want %v %v", got.Managed, got.Meshed, tt.managed, tt.want == Joined)
			}
		})
	}
}

// A pod that opts out starts whatever its other annotations contain; unknown keys are still
// reported.
func TestParseOut(t *testing.T) {
	t.Parallel()
	got, err := Parse(map[string]string{
		KeyManaged: "false", KeyPorts: "garbage", KeyWeight: "-1", KeyAllow: "x", KeyStrict: "true", "endpoint.aether.io/prots": "1",
	})
	if err != nil {
		t.Fatal(err)
	}
	want := Config{Managed: Out, Unknown: []string{"endpoint.aether.io/prots"}}
	if diff := cmp.Diff(want, got, compare); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

// All keys other than the ports are parsed together.
func TestParseAll(t *testing.T) {
	t.Parallel()
	got, err := Parse(map[string]string{
		KeyManaged:                         "true",
		KeyPort:                            "8080",
		KeyPorts:                           "8080,9090=h2,5432=tcp",
		KeyService:                         "payments",
		KeyWeight:                          "65535",
		KeyMetadataPrefix + "version":      "v2",
		KeyMetadataPrefix + "track":        "",
		KeyExportTo:                        "mesh-c, mesh-b,mesh-c",
		KeyUpstreams:                       "stock, payments.shop,stock , a-1",
		KeyHostRouting:                     "destination",
		KeyMaxConnections:                  "50000",
		KeyExcludePorts:                    "3306, 25,25, 15001",
		KeyExcludeRanges:                   "10.1.2.3/8, fd00::1/8,10.0.0.0/8,10.9.0.0/16, 192.168.1.1/32,::/128",
		KeyRedirectAll:                     "false",
		KeyStrict:                          "false",
		"prometheus.io/port":               "9090",
		"endpoint.aether.io/prots":         "1",
		"aether.io/manged":                 "true",
		"metadata.endpoint.aether.io":      "no slash: not a key of ours",
		"endpoints.aether.io/port":         "1",
		"Inbound.Aether.IO/strict":         "true",
		"notaether.io/port":                "1",
		"aether.io.example.org/port":       "1",
		"config.aether.io/":                "1",
		"k8s.v1.cni.cncf.io/networks":      "x",
		"capture.aether.io/exclude/ranges": "x",
	})
	if err != nil {
		t.Fatal(err)
	}
	want := Config{
		Managed: Joined, Meshed: true,
		Default:        8080,
		Ports:          []port.Port{tcpPort(5432), httpPort(8080), h2Port(9090)},
		Service:        "payments",
		Weight:         65535,
		ExportTo:       []string{"mesh-b", "mesh-c"},
		Metadata:       map[string]string{"version": "v2", "track": ""},
		Upstreams:      []string{"a-1", "payments.shop", "stock"},
		ByDestination:  true,
		MaxConnections: 50000,
		ExcludePorts:   []uint16{25, 3306, 15001},
		ExcludeRanges: []netip.Prefix{
			netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("192.168.1.1/32"),
			netip.MustParsePrefix("::/128"), netip.MustParsePrefix("fd00::/8"),
		},
		Unknown: []string{
			"Inbound.Aether.IO/strict", "aether.io/manged", "capture.aether.io/exclude/ranges",
			"config.aether.io/", "endpoint.aether.io/prots", "endpoints.aether.io/port",
		},
	}
	if diff := cmp.Diff(want, got, compare); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

// The defaults of a pod without annotations.
func TestParseDefaults(t *testing.T) {
	t.Parallel()
	got, err := Parse(nil)
	if err != nil {
		t.Fatal(err)
	}
	want := Config{Default: 8080, Ports: []port.Port{httpPort(8080)}, Weight: 1}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

// A result shares no memory with the input or with another result.
func TestParseOwnsResult(t *testing.T) {
	t.Parallel()
	in := map[string]string{KeyPorts: "8080,9090", KeyMetadataPrefix + "a": "1", KeyUpstreams: "x,y"}
	one, err := Parse(in)
	if err != nil {
		t.Fatal(err)
	}
	one.Ports[0], one.Metadata["a"], one.Upstreams[0] = tcpPort(1), "2", "z"
	two, err := Parse(in)
	if err != nil || two.Ports[0] != httpPort(8080) || two.Metadata["a"] != "1" || two.Upstreams[0] != "x" {
		t.Errorf("%+v, %v", two, err)
	}
}

// A label's value is parsed as strictly as the annotation's: a pod may opt in by a label of
// the same name.
func TestParseManaged(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		value string
		want  Managed
		bad   bool
	}{{"true", Joined, false}, {"false", Out, false}, {"", Unset, true}, {"True", Joined, false}, {"FALSE", Out, false}, {"1", Unset, true}, {"true\n", Joined, false}, {" false ", Out, false}} {
		got, err := ParseManaged(tt.value)
		var e *Error
		if got != tt.want || (err != nil) != tt.bad || tt.bad && (!errors.As(err, &e) || e.Key != KeyManaged || e.Value != tt.value) {
			t.Errorf("ParseManaged(%q) = %v, %v", tt.value, got, err)
		}
	}
}

// A connection limit is a plain positive number. The error for any other value names the value and the fix.
func TestParseMaxConnections(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]uint32{"1": 1, "70000\n": 70000, "1000000": 1000000} {
		if got, err := Parse(map[string]string{KeyMaxConnections: value}); err != nil || got.MaxConnections != want {
			t.Errorf("%q: got %d, %v; want %d", value, got.MaxConnections, err, want)
		}
	}
	for _, value := range []string{"", "0", "-1", "1.5", "none", "1000001", "4294967297"} {
		want := fmt.Sprintf("config.aether.io/max-connections=%q: not an integer in 1-1000000; use a value such as 50000", value)
		if _, err := Parse(map[string]string{KeyMaxConnections: value}); err == nil || err.Error() != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// A namespace's list of meshes is parsed as strictly as a pod's. "none" is an empty list.
func TestParseExportTo(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		value string
		want  []string
		bad   string
	}{
		{"mesh-b", []string{"mesh-b"}, ""},
		{" mesh-c,\n mesh-b\n", []string{"mesh-b", "mesh-c"}, ""},
		{"none", nil, ""},
		{"", nil, "empty value"},
		{"mesh-b,", nil, "empty element"},
		{"mesh-b.example", nil, `"mesh-b.example" is not a mesh name`},
		{"*", nil, `"*" is not a mesh name`},
		{strings.Repeat("a", 63) + "," + strings.Repeat("b", 63) + "," + strings.Repeat("c", 63) + "," + strings.Repeat("d", 63), nil, "list of 255 bytes"},
	} {
		got, err := ParseExportTo(tt.value)
		if !slices.Equal(got, tt.want) || (err != nil) != (tt.bad != "") || err != nil && !strings.Contains(err.Error(), tt.bad) {
			t.Errorf("ParseExportTo(%q) = %q, %v", tt.value, got, err)
		}
	}
}

// FuzzParse checks for any values of all keys: no panic; every line of the message is
// shorter than 200 bytes and names its key; an accepted Config is sorted, within the
// limits, and equal after it is written out and parsed again, also as YAML blocks.
func FuzzParse(f *testing.F) {
	f.Add("true", "8080", "8080,9090=h2,5432=tcp", "payments", "1", "v1", "stock,payments.shop", "25", "10.0.0.0/8,fd00::/8", "destination")
	f.Add("", "", "", "", "", "", "", "", "", "")
	f.Add("false", "0", "8080,", "A", "0", "\xff", "a.b.c", "65536", "10.0.0.0/33", "authority")
	f.Add("True", "65536", "abc", "-a", "1.5", strings.Repeat("x", 300), ",", "80,80", "::ffff:10.0.0.0/104", "Destination")
	f.Add("true", "8080 ", "9090=h9,none", strings.Repeat("a", 64), "+1", "", "payments:80", " 1 , 2 ", "1.2.3.4", "destination ")
	f.Add("true", "８０", "none", "x", "65535", "\x00", "*", "http", "10.0.0.0/8,10.1.0.0/16", "x")
	f.Add("true", "15008", "80,15001=tcp,9090=h2,9090=tcp", "x", "1", "\u202e", "\u202e\u202e", "\t", strings.Repeat("\xff", 400), "\xff")
	f.Add("true\n", "9090\n", "8080=HTTP,\n9090=h2,\n443=TLS\n", "payments\n", "5\n", "v1\n", "stock,\nshop\n", "25,\n80\n", "10.0.0.0/8\n", "authority\n")
	f.Fuzz(func(t *testing.T, managed, one, many, service, weight, metadata, upstreams, ports, ranges, routing string) {
		in := map[string]string{
			KeyManaged: managed, KeyPort: one, KeyPorts: many, KeyService: service, KeyWeight: weight,
			KeyMetadataPrefix + "m": metadata, KeyMetadataPrefix + metadata: "v", KeyUpstreams: upstreams,
			KeyExcludePorts: ports, KeyExcludeRanges: ranges, KeyHostRouting: routing, KeyRedirectAll: managed, KeyExportTo: service,
			KeyMaxConnections: weight,
		}
		_, err := Parse(in)
		checkErrors(t, in, err)
		for _, mostlyBad := range []string{KeyManaged, KeyPort, KeyMetadataPrefix + metadata, KeyRedirectAll} {
			delete(in, mostlyBad)
		}
		got, err := Parse(in)
		checkErrors(t, in, err)
		if err != nil {
			return
		}
		checkConfig(t, got)
		for name, same := range map[string]map[string]string{"written out": formatAnnotations(got), "as blocks": asYAMLBlocks(in)} {
			again, err := Parse(same)
			if diff := cmp.Diff(got, again, compare); err != nil || diff != "" {
				t.Fatalf("%s and parsed: %v\n%s", name, err, diff)
			}
		}
	})
}

// asYAMLBlocks returns the same annotations with each value, and each list element, on a separate line.
func asYAMLBlocks(in map[string]string) map[string]string {
	out := make(map[string]string, len(in))
	for key, value := range in {
		if !strings.HasPrefix(key, KeyMetadataPrefix) {
			value = strings.ReplaceAll(value, ",", " ,\r\n\t")
		}
		out[key] = "\n" + value + "\n"
	}
	return out
}

// checkErrors checks the limits of every message.
func checkErrors(t *testing.T, in map[string]string, err error) {
	t.Helper()
	if err == nil {
		return
	}
	var list Errors
	if !errors.As(err, &list) || len(list) == 0 || len(list) > maxErrors {
		t.Fatalf("not a list of 1 to %d errors: %#v", maxErrors, err)
	}
	for _, e := range list {
		line := e.Error()
		if len(line) >= 200 || strings.ContainsAny(line, "\n\r\x00") {
			t.Fatalf("a line of %d bytes: %s", len(line), line)
		}
		if value, ok := in[e.Key]; !ok || value != e.Value || e.Problem == "" || e.Fix == "" {
			t.Fatalf("incomplete: %#v", e)
		}
	}
}

// checkConfig checks what the doc comments of Config promise.
func checkConfig(t *testing.T, c Config) {
	t.Helper()
	hasDefault := len(c.Ports) == 0 && c.Default == 0
	for i, p := range c.Ports {
		if p.Number == 0 || p.Protocol == port.Unknown || i > 0 && c.Ports[i-1].Number >= p.Number {
			t.Fatalf("ports: %v", c.Ports)
		}
		hasDefault = hasDefault || p.Number == c.Default
	}
	if !hasDefault || len(c.Ports) > MaxPorts || c.Weight < 1 || c.Weight > 65535 || len(c.Metadata) > MaxMetadata ||
		len(c.Upstreams) > MaxUpstreams || len(c.ExcludePorts) > MaxExclusions || len(c.ExcludeRanges) > MaxExclusions {
		t.Fatalf("past a limit: %+v", c)
	}
	for i, a := range c.ExcludeRanges {
		for _, b := range c.ExcludeRanges[i+1:] {
			if a.Overlaps(b) {
				t.Fatalf("%v overlaps %v", a, b)
			}
		}
	}
	if !slices.IsSorted(c.Upstreams) || !slices.IsSorted(c.ExportTo) || !slices.IsSorted(c.ExcludePorts) {
		t.Fatalf("not sorted: %+v", c)
	}
}

// formatAnnotations returns annotations that Parse turns into c.
func formatAnnotations(c Config) map[string]string {
	var ports, excluded, ranges []string
	for _, p := range c.Ports {
		ports = append(ports, fmt.Sprintf("%d=%v", p.Number, p.Protocol))
	}
	for _, n := range c.ExcludePorts {
		excluded = append(excluded, fmt.Sprint(n))
	}
	for _, r := range c.ExcludeRanges {
		ranges = append(ranges, r.String())
	}
	out := map[string]string{KeyPorts: noPorts, KeyService: c.Service, KeyWeight: fmt.Sprint(c.Weight), KeyHostRouting: HostRouting(c.ByDestination)}
	if c.MaxConnections > 0 {
		out[KeyMaxConnections] = fmt.Sprint(c.MaxConnections)
	}
	if len(ports) > 0 {
		out[KeyPorts], out[KeyPort] = strings.Join(ports, ","), fmt.Sprint(c.Default)
	}
	for key, list := range map[string][]string{KeyExportTo: c.ExportTo, KeyUpstreams: c.Upstreams, KeyExcludePorts: excluded, KeyExcludeRanges: ranges} {
		if len(list) > 0 {
			out[key] = strings.Join(list, ", ")
		}
	}
	for key, value := range c.Metadata {
		out[KeyMetadataPrefix+key] = value
	}
	return out
}

func BenchmarkParse(b *testing.B) {
	in := map[string]string{
		KeyPorts: "8080,9090=h2,5432=tcp", KeyService: "payments", KeyUpstreams: "stock,payments.shop",
		KeyMetadataPrefix + "version": "v2", "prometheus.io/scrape": "true",
	}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := Parse(in); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkOptIn(b *testing.B) {
	in := map[string]string{"a": "b", KeyPorts: "8080"}
	for b.Loop() {
		OptIn(in)
	}
}
