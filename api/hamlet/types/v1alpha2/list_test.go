package hamlettypes

import (
	"encoding/json"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// Formatted services parse back to the same services.
func TestFormatServices(t *testing.T) {
	t.Parallel()
	services := []*FederatedService{
		{Name: "payments.shop", Fqdn: "payments.shop.mesh-a.example", Instances: []*Instance{{Id: "p8080", Metadata: map[string]string{"SNI": "<x>", "PORT": "8080"}}}},
		{Name: "orders.shop", Endpoints: []*Endpoint{{Address: "203.0.113.10", Port: 15443}}},
	}
	first, err := FormatServices(services)
	if err != nil {
		t.Fatal(err)
	}
	for range 10 { // protojson randomizes its whitespace
		if again, err := FormatServices(services); err != nil || string(again) != string(first) {
			t.Fatalf("%s, %v; want %s", again, err, first)
		}
	}
	back, err := ParseServices(first)
	if err != nil || len(back) != 2 || !proto.Equal(back[0], services[0]) || !proto.Equal(back[1], services[1]) {
		t.Errorf("%s is read as %v, %v", first, back, err)
	}
}

// An invalid list is refused with the location of the problem.
func TestParseServices(t *testing.T) {
	t.Parallel()
	if got, err := ParseServices([]byte("- name: payments.shop\n  endpoints: [{address: 203.0.113.10, port: 15443}]\n")); err != nil || len(got) != 1 || got[0].GetEndpoints()[0].GetPort() != 15443 {
		t.Errorf("YAML: %v, %v", got, err)
	}
	for text, want := range map[string]string{
		"name: payments":                 "it is not a list of services",
		"[{name: a}, {nme: b}]":          `service 2: line 1 of the list: unknown field "nme"; the fields are name, `,
		"- name: a\n\n- nme: b":          `service 2: line 3 of the list: unknown field "nme"`,
		"[{endpoints: [{port: x}]}]":     `endpoints[0].port: "x" is not a number, such as 15443`,
		"[{instances: [http]}]":          "instances[0]: must be a mapping with some of the fields id, protocol",
		"[{instances: {metadata: [a]}}]": "instances[0].metadata: must be a mapping, such as {PORT: 8080}",
		"[{sans: [[a]]}]":                "sans[0]: must be a single value",
		"[{labels: {a: null}}]":          "labels.a: must be a single value",
		"orders.shop":                    `it is not a list of services, such as [{"name": "orders.shop"}], but "orders.shop"`,
		"[{name: a}, {name: a}]":         `service 2 of the list: its name "a" is empty or taken`,
		"[{fqdn: a.example}]":            `service 1 of the list: its name "" is empty or taken`,
		`[{name: "a\nb"}]`:               `service 1 of the list: its name "a\nb" has a control character`,
		"[{name: a, name: b}]":           `key "name" already set in map`,
		"[{endpoints: [{port: x}]":       "yaml: ",
	} {
		_, err := ParseServices([]byte(text))
		if err == nil || !strings.Contains(strings.ReplaceAll(err.Error(), "\u00a0", " "), want) {
			t.Errorf("%s: %v; want %s", text, err, want)
		}
	}
}

// Values that people leave unquoted keep their text, and a single item is a list of one.
func TestParseHandwrittenServices(t *testing.T) {
	t.Parallel()
	got, err := ParseServices([]byte(`
- name: shop
  sans: ingress.other.example
  endpoints: {address: 203.0.113.10, port: 15443}
  instances:
  - {id: no, <<: &shared {metadata: {PORT: 8080, DEFAULT: true, SNI: 1.10}, endpoint_selector: 010}}
  - {id: 2, <<: *shared}
`))
	metadata := map[string]string{"PORT": "8080", "DEFAULT": "true", "SNI": "1.10"}
	want := &FederatedService{
		Name: "shop", Sans: []string{"ingress.other.example"}, Endpoints: []*Endpoint{{Address: "203.0.113.10", Port: 15443}},
		Instances: []*Instance{{Id: "no", Metadata: metadata, EndpointSelector: []string{"010"}}, {Id: "2", Metadata: metadata, EndpointSelector: []string{"010"}}},
	}
	if err != nil || len(got) != 1 || !proto.Equal(got[0], want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

// FuzzParseServices checks that whatever is accepted can be formatted and read back as the same services.
func FuzzParseServices(f *testing.F) {
	f.Add("- {name: a, sans: b, endpoints: {port: 1}, instances: [&x {id: 1, metadata: {PORT: 2}}, {<<: *x}]}")
	f.Fuzz(func(t *testing.T, text string) {
		services, err := ParseServices([]byte(text))
		if err != nil {
			return
		}
		formatted, err := FormatServices(services)
		if err != nil {
			t.Fatal(err)
		}
		var entries []json.RawMessage
		if err := json.Unmarshal(formatted, &entries); err != nil {
			t.Fatal(err)
		}
		for i, entry := range entries {
			back := &FederatedService{}
			if err := protojson.Unmarshal(entry, back); err != nil || !proto.Equal(back, services[i]) {
				t.Errorf("got %v, %v; want %v", back, err, services[i])
			}
		}
	})
}
