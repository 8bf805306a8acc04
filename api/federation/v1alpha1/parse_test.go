package federationv1alpha1

import (
	"encoding/json"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/text/encoding/unicode"
)

// loadConfig runs all steps that the registrar runs on a configuration and the files that it names.
func loadConfig(text string, files map[string]string) (Config, error) {
	c, err := Parse([]byte(text))
	if err != nil {
		return c, err
	}
	c, err = c.Resolve(func(name string) ([]byte, error) {
		if content, ok := files[name]; ok {
			return []byte(content), nil
		}
		return nil, os.ErrNotExist
	})
	if err != nil {
		return c, err
	}
	return c, c.Validate(mesh)
}

// onePeer is a valid configuration of five lines. Tests append fields of its peer.
const onePeer = `ingress: [203.0.113.10:15443]
peers:
- name: mesh-b
  trustDomain: mesh-b.example
  roots: b.pem
`

// oneExport is a valid configuration of seven lines. Tests append fields of its export.
const oneExport = onePeer + "  exports:\n  - service: payments.shop\n"

// An empty, null or truncated value is refused if treating it as absent would widen or wipe something.
func TestEmptyValues(t *testing.T) {
	t.Parallel()
	root := selfSignedPEM(t, true)
	files := map[string]string{
		"b.pem": root, "empty": "", "bom": "\ufeff", "blank": "\n", "comment": "# none\n", "null": "null\n", "none": "[]\n",
		"cut.pem": root + root[:100], "cut-header.pem": root + "-----BEG", "headless.pem": root[100:] + root,
		"cut.json": `[{"name": "a"}, {"na`, "cut.yaml": "- name: a\n  endpoints:\n", "item.yaml": "- name: a\n-\n",
		"two.yaml": "- name: a\n---\n- name: b\n", "late.yaml": "---\n---\n- name: a\n", "unset.json": `[{"name": "a", "labels": null}]`,
	}
	type row struct{ text, want string }
	for effect, rows := range map[string][]row{
		"widens": {
			{oneExport + "    ports: []", "line 8: peers[0].exports[0].ports: the list is empty; list the ports to export, such as ports: [8080, 9090]; remove the field to export all ports"},
			{oneExport + "    ports:\n    # - 8080\n", "line 8: peers[0].exports[0].ports: it has no value; list the ports"},
			{oneExport + "    ports: null", "ports: it has no value"},
			{oneExport + "    ports: ''", `ports: "" is not a port number`},
			{oneExport + "    ports: {}", "ports: it is {}, not a port number"},
			{oneExport + "    ports: [8080, 90", "yaml: line"},
			{oneExport + "    por", "yaml: line"},
			{oneExport + "    ingress: []", "line 8: peers[0].exports[0].ingress: the list is empty"},
			{oneExport + "    ingress:", "exports[0].ingress: it has no value"},
			{oneExport + "    ingress: ''", "exports[0].ingress: it is empty"},
			{onePeer + "  domains: []", "line 6: peers[0].domains: the list is empty"},
			{onePeer + "  domains:", "domains: it has no value"},
			// Without an address the registrar opens its session port.
			{onePeer + "  session: {address: }", "line 6: peers[0].session.address: it has no value; write host:port"},
			{onePeer + "  session: {address: ''}", "session.address: it is empty"},
			// The default identity or port would replace the intended one.
			{onePeer + "  session: {identity: }", "session.identity: it has no value"},
			{onePeer + "  session: {identity: ''}", "session.identity: it is empty"},
			{onePeer + "cleartextPort:", "line 6: cleartextPort: it has no value"},
			{onePeer + "cleartextPort: 0", `cleartextPort: "0" is not a port number`},
		},
		"wipes": {
			{"", "it is empty; " + `list the other meshes under "peers:", or write peers: [] to end the federation`},
			{"# peers: []\n", "it is empty"},
			{"\ufeff---\n", "it is empty"},
			{"null", "it is empty"},
			{"{}", "peers: the field is missing"},
			{"ingress: [203.0.113.10:15443]\n", "peers: the field is missing"},
			{"peers:\n", "line 1: peers: it has no value"},
			{"peers: ''", `peers: "" is not a mapping`},
			{onePeer + "sessionNames:", "line 6: sessionNames: it has no value"},
			{onePeer + "  session:\n", "line 6: peers[0].session: it has no value; write session: {} if"},
			{onePeer + "  session: ''", "write session: {} if"},
			{onePeer + "  session: {context: }", "session.context: it has no value"},
			{onePeer + "  session: {context: ''}", "session.context: it is empty"},
			{onePeer + "  exports:\n  # - service: payments.shop", "line 6: peers[0].exports: it has no value"},
			{onePeer + "  exportNamespaces:", "exportNamespaces: it has no value"},
			{onePeer + "  addresses:", "addresses: it has no value"},
			{onePeer + "  cleartext:", "peers[0].cleartext: it has no value"},
			{onePeer + "  cleartext: ''", `cleartext: "" is not true or false`},
			{oneExport + "    cleartext:", "exports[0].cleartext: it has no value"},
			{oneExport + "    cleartextPort:", "exports[0].cleartextPort: it has no value"},
			{onePeer + "  services:", "services: it has no value"},
			{onePeer + "  services: ''", "services: it is empty"},
			{onePeer + "  services: empty", `peers[0].services: the file "empty" is empty`},
			{onePeer + "  services: bom", `the file "bom" is empty`},
			{onePeer + "  services: blank", "peers[0].services: it is empty; write what `registrar federation offer` prints in the peer's mesh, or [] to import nothing"},
			{onePeer + "  services: comment", "services: it is empty"},
			{onePeer + "  services: 'null'", "services: it is empty"},
			{onePeer + "  services: cut.json", "services: yaml: "},
			{onePeer + "  services: cut.yaml", `services: line 2: "endpoints" has no value`},
			{onePeer + "  services: [{name: a, endpoints: }]", `services: line 6: "endpoints" has no value`},
			{onePeer + "  services: two.yaml", "a second document begins"},
			{onePeer + "  services: late.yaml", "line 3: the list follows an empty document"},
			{strings.Replace(onePeer, "b.pem", "cut.pem", 1), "peers[0].roots: a certificate is truncated or corrupt"},
			{strings.Replace(onePeer, "b.pem", "cut-header.pem", 1), "a certificate is truncated or corrupt"},
			{strings.Replace(onePeer, "b.pem", "headless.pem", 1), "a certificate is truncated or corrupt"},
		},
		"is incomplete": {
			{onePeer + "-\n", "line 6: peers[1]: it has no value; complete or remove this list item"},
			{"peers: {}", "peers[0].name: "},
			{"peers: [{name: }]", "peers[0].name: it has no value"},
			{"peers: [{trustDomain: ''}]", "peers[0].trustDomain: it is empty"},
			{"peers: [{roots: }]", "peers[0].roots: it has no value"},
			{strings.Replace(onePeer, "b.pem", "empty", 1), `peers[0].roots: the file "empty" is empty`},
			{strings.Replace(onePeer, "b.pem", "comment", 1), "peers[0].roots: no certificate"},
			{"ingress: [null]", "ingress[0]: it has no value"},
			{oneExport + "  -", "line 8: peers[0].exports[1]: it has no value"},
			{oneExport + "  - service:", "exports[1].service: it has no value"},
			{oneExport + "  - serv", `exports[1].service: "serv" is not service.namespace`},
			{oneExport + "    ports:\n    - # 8080", "line 9: peers[0].exports[0].ports[0]: it has no value"},
			{oneExport + "    ingress: ['']", "ingress[0]: it is empty"},
			{onePeer + "  exportNamespaces: ['']", "exportNamespaces[0]: it is empty"},
			{onePeer + "  domains: [null]", "domains[0]: it has no value"},
			{onePeer + "  addresses: [null]", "addresses[0]: it has no value"},
			{onePeer + "  callers: ['']", "callers[0]: it is empty"},
			{onePeer + "  services: item.yaml", "line 2: an item has no value"},
			{strings.Replace(oneExport, "[203.0.113.10:15443]", "", 1), "ingress: it is empty, but services are exported"},
			{oneExport + "    cleartext: true\n  callers:", "anyone could call payments.shop"},
			{oneExport + "    cleartext: true\n  callers: []", "anyone could call payments.shop"},
		},
		"is harmless": {
			{text: "ingress:\npeers: []"},
			{text: "ingress: []\npeers: []"},
			{text: onePeer + "  callers:"},
			{text: onePeer + "  callers: []"},
			{text: onePeer + "  services: unset.json"},
		},
		"is explicit": {
			{text: "peers: []"},
			{text: onePeer + "sessionNames: []"},
			{text: onePeer + "  session: {}"},
			{text: onePeer + "  exports: []"},
			{text: onePeer + "  exportNamespaces: []"},
			{text: onePeer + "  addresses: []"},
			{text: onePeer + "  services: []"},
			{text: onePeer + "  services: none"},
		},
	} {
		for _, tt := range rows {
			if _, err := loadConfig(tt.text, files); (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
				t.Errorf("a value that %s: %q\ngot  %v\nwant %s", effect, strings.TrimPrefix(tt.text, onePeer), err, tt.want)
			}
		}
	}
}

// A configuration in JSON is refused wherever it is cut off.
func TestTruncatedJSON(t *testing.T) {
	t.Parallel()
	const text = `{"ingress": ["203.0.113.10:15443"], "peers": [{"name": "b", "exports": [{"service": "a.b", "ports": [8080]}]}]}`
	for n := range len(text) + 1 {
		if _, err := Parse([]byte(text[:n])); (err == nil) != (n == len(text)) {
			t.Errorf("%s: %v", text[:n], err)
		}
	}
}

// Forms with an obvious meaning give the same configuration as the canonical form.
func TestLenientForms(t *testing.T) {
	t.Parallel()
	root := selfSignedPEM(t, true)
	utf16 := func(text string) string {
		out, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	files := map[string]string{"b.pem": root, "bom.pem": "\ufeff" + root, "utf16.pem": utf16(root), "a.yaml": "- name: a\n", "utf16.yaml": utf16("- name: a\n")}
	for _, tt := range []struct{ name, text, canonical string }{
		{"quoted port", oneExport + `    ports: ["8080"]`, oneExport + "    ports: [8080]"},
		{"single port", oneExport + "    ports: 8080", oneExport + "    ports: [8080]"},
		{"single ingress", strings.NewReplacer("[", "", "]", "").Replace(oneExport), oneExport},
		{"service name", onePeer + "  exports: [payments.shop]", oneExport},
		{"single export", onePeer + "  exports: {service: payments.shop}", oneExport},
		{"single peer", strings.Replace(onePeer, "- name", "  name", 1), onePeer},
		{"numeric namespace", onePeer + "  exportNamespaces: 2024", onePeer + "  exportNamespaces: ['2024']"},
		{"quoted boolean", onePeer + "  cleartext: 'True'", onePeer + "  cleartext: true"},
		{"boolean of YAML 1.1", onePeer + "  cleartext: yes", onePeer + "  cleartext: true"},
		{"inline services", onePeer + "  services:\n  - name: a", onePeer + "  services: a.yaml"},
		{"one line of services", onePeer + "  services: |\n    - name: a\n", onePeer + "  services: a.yaml"},
		{"merge key", onePeer + "  exports: [&e {service: a.b, ports: [80]}, {<<: *e, service: c.d}]", onePeer + "  exports: [{service: a.b, ports: [80]}, {service: c.d, ports: [80]}]"},
		{"trailing separator", onePeer + "---\n", onePeer},
		{"trailing separator and comment", onePeer + "--- # end\n# of file\n", onePeer},
		{"empty first document", "---\n# generated\n---\n" + onePeer, onePeer},
		{"byte order mark, comment and separator", "\ufeff# mesh-a\n---\n" + onePeer, onePeer},
		{"UTF-16 with CRLF", utf16(strings.ReplaceAll(onePeer, "\n", "\r\n")), onePeer},
		{"roots with a byte order mark", strings.Replace(onePeer, "b.pem", "bom.pem", 1), onePeer},
		{"roots in UTF-16", strings.Replace(onePeer, "b.pem", "utf16.pem", 1), onePeer},
		{"services in UTF-16", onePeer + "  services: utf16.yaml", onePeer + "  services: a.yaml"},
	} {
		want, err := loadConfig(tt.canonical, files)
		if err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		if got, err := loadConfig(tt.text, files); err != nil {
			t.Errorf("%s: %v", tt.name, err)
		} else if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, diff)
		}
	}
}

// Parse reads every field that a program marshals, and marshaling keeps an empty list of ports invalid.
func TestMarshaledConfig(t *testing.T) {
	t.Parallel()
	parse := func(c Config) (Config, error) {
		text, err := json.Marshal(c)
		if err != nil {
			t.Fatal(err)
		}
		return Parse(text)
	}
	list := []string{"a"}
	want := Config{Ingress: list, CleartextPort: 1, SessionNames: list, Peers: []Peer{{
		Name: "b", TrustDomain: "c", Roots: "d", Session: &Session{Address: "e", Identity: "f", Context: "g"},
		Exports:          []Export{{Service: "h", Ports: []uint16{2}, Ingress: list, Cleartext: true, CleartextPort: 3}},
		ExportNamespaces: list, Callers: list, Domains: list, Addresses: list, Cleartext: true, Services: "i",
	}}}
	for _, s := range []reflect.Value{reflect.ValueOf(want), reflect.ValueOf(want.Peers[0]), reflect.ValueOf(*want.Peers[0].Session), reflect.ValueOf(want.Peers[0].Exports[0])} {
		for field, v := range s.Fields() {
			if v.IsZero() {
				t.Errorf("set %s.%s in this test, and decode it in Parse", s.Type(), field.Name)
			}
		}
	}
	if got, err := parse(want); err != nil || !cmp.Equal(want, got) {
		t.Errorf("%v (-want +got):\n%s", err, cmp.Diff(want, got))
	}
	if _, err := parse(Config{}); err != nil {
		t.Errorf("zero value: %v", err)
	}
	want.Peers[0].Exports[0].Ports = []uint16{}
	if _, err := parse(want); err == nil {
		t.Error("an empty list of ports is accepted")
	}
}

// A last good configuration that an earlier release stored stays valid, even if it is refused as new input.
func TestStoredIncompletePeer(t *testing.T) {
	t.Parallel()
	root := selfSignedPEM(t, true)
	c := Config{Peers: []Peer{{Name: "mesh-b", TrustDomain: "mesh-b.example", Roots: root + root[:100], Services: "# none\n"}}}
	if err := c.Validate(mesh); err != nil {
		t.Error(err)
	}
}

// The YAML library drops an entry whose key is null, which would turn this export into one of all ports.
func TestParseRefusesNullKeys(t *testing.T) {
	t.Parallel()
	for _, entry := range []string{"~: [8080]", "null: [8080]", "<<: {~: [8080]}"} {
		_, err := Parse([]byte("peers:\n- exports:\n  - service: payments.shop\n    " + entry + "\n"))
		if want := "line 4: a field has no name"; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", entry, err, want)
		}
	}
}
