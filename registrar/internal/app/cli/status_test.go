package cli

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// In both output formats, the exit status of `registrar status` reflects readiness. The help documents it.
func TestStatusExit(t *testing.T) {
	for _, output := range []string{"text", "json"} {
		code, out, errText := registrar.Run("status", "-o", output, "--admin-socket", apptest.ServeStatus(t, status.Document{Node: "n1", Ready: true}))
		if code != 0 || !strings.Contains(out, "n1") || errText != "" {
			t.Errorf("ready as %s: exit status %d, %q, %q", output, code, out, errText)
		}
		code, out, errText = registrar.Run("status", "-o", output, "--admin-socket", apptest.ServeStatus(t, status.Document{Node: "n1", Missing: "Envoy is not connected"}))
		if code != 2 || !strings.Contains(out, "Envoy is not connected") || errText != "registrar: not ready: Envoy is not connected\n" {
			t.Errorf("not ready as %s: exit status %d, %q, %q", output, code, out, errText)
		}
	}
	if code, out, _ := registrar.Run("status", "--help"); code != 0 || !strings.Contains(out, "Exit status: 0") {
		t.Errorf("help: exit status %d, %q", code, out)
	}
}

// For a registrar without data, each table says that it is empty. A long problem is wrapped.
func TestStatusText(t *testing.T) {
	problem := strings.TrimSpace(strings.Repeat("dial unix /run/portolan/dns/dns.sock: no such file; ", 6))
	doc := status.Document{Node: "n1", Version: "v1", Ready: true, DNS: status.DNS{Problem: problem}}
	_, out, _ := registrar.Run("status", "--admin-socket", apptest.ServeStatus(t, doc))
	for _, want := range []string{"Envoy: none is connected", "(no service has a mesh hostname)", "(no pod of this node is in the mesh)"} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is not in\n%s", want, out)
		}
	}
	if words := strings.Join(strings.Fields(out), " "); !strings.Contains(words, "not connected: "+problem) {
		t.Errorf("the problem is not complete:\n%s", out)
	}
	for line := range strings.Lines(out) {
		if len(strings.TrimSuffix(line, "\n")) > status.LineWidth {
			t.Errorf("%d characters in a line: %s", len(line), line)
		}
	}
	doc.Envoy = []status.Envoy{{Stream: "ads", Node: "n1", Agent: "envoy 1.40.0", Since: time.Unix(0, 0).UTC(), Pending: 3}}
	doc.Services = []status.Service{{Service: "default/a", Name: "a.aether.internal", Default: 8080, VIPs: make([]netip.Addr, 2), Ports: []status.ServicePort{{Port: 8080, Protocol: "http", Advertised: 2, Healthy: 1}}}}
	doc.Attachments = []status.Attachment{{Namespace: "default", Pod: "a-1", Service: "default/a", State: "attached", Addresses: make([]netip.Addr, 1), Ports: []status.PodPort{{Port: 8080, Listening: true}, {Port: 9090, Listening: true, Loopback: true}, {Port: 7000}}}}
	_, out, _ = registrar.Run("status", "--admin-socket", apptest.ServeStatus(t, doc))
	for _, want := range []string{"Envoy n1 (envoy 1.40.0): ads stream since 1970-01-01T00:00:00Z, 3 pending", " 8080     -    8080=http 1/2\n", "default/a-1", "8080,9090 (loopback)\n"} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is not in\n%s", want, out)
		}
	}
	if strings.Contains(out, "(no ") || strings.Contains(out, "none is connected") {
		t.Errorf("a table is reported as empty:\n%s", out)
	}
}

// `registrar status` prints the complete problems of a pod below its line, wrapped, and
// pods outside the mesh at the end. The columns stay aligned.
func TestStatusTextOfProblems(t *testing.T) {
	long := strings.TrimSpace(strings.Repeat("port 9090 is not listening; ", 30))
	attached := func(name string, wrong ...status.Problem) status.Attachment {
		return status.Attachment{Namespace: "default", Pod: name, Service: "default/a", State: "attached", Addresses: make([]netip.Addr, 1), Ports: []status.PodPort{{Port: 8080, Listening: true}}, Problems: wrong}
	}
	doc := status.Document{
		Ready: true,
		Attachments: []status.Attachment{
			attached("a-1", status.Problem{Reason: "NotListening", Message: model.Problem{Cause: long}}, status.Problem{Reason: "UnknownAnnotation", Message: model.Problem{Cause: "first\nsecond"}}),
			attached("a-long-name-1"),
		},
		Outside: []status.OutsidePod{{Namespace: "default", Pod: "b-1", Problems: []status.Problem{{Reason: "NotMeshed", Message: model.Problem{Cause: "the pod uses the node's network"}}}}},
	}
	_, out, _ := registrar.Run("status", "--admin-socket", apptest.ServeStatus(t, doc))
	_, pods, _ := strings.Cut(out, "\nPOD ")
	lines := strings.Split(strings.TrimSuffix("POD "+pods, "\n"), "\n")
	state := strings.Index(lines[0], "STATE")
	var rows []string
	var under []string // the texts under each row
	for _, line := range lines {
		if len(line) > status.LineWidth {
			t.Errorf("%d characters in a line: %s", len(line), line)
		}
		if text, ok := strings.CutPrefix(line, "  "); ok {
			under[len(under)-1] += " " + strings.TrimSpace(text)
			continue
		}
		name, _, _ := strings.Cut(line, " ")
		rows, under = append(rows, name+" "+strings.Fields(line[state:])[0]), append(under, "")
	}
	if got, want := strings.Join(rows, ", "), "POD STATE, default/a-1 attached, default/a-long-name-1 attached, default/b-1 outside"; got != want {
		t.Errorf("rows %q, want %q", got, want)
	}
	want := []string{"", " NotListening: " + long + " UnknownAnnotation: first second", "", " NotMeshed: the pod uses the node's network"}
	for i := range min(len(want), len(under)) {
		if under[i] != want[i] {
			t.Errorf("under %s: %q, want %q", rows[i], under[i], want[i])
		}
	}
}

// A service's problems are printed below its row and do not shift the columns.
func TestStatusTextOfConflicts(t *testing.T) {
	vips := []netip.Addr{netip.MustParseAddr("240.0.0.1"), netip.MustParseAddr("fd00::1")}
	many := make([]status.ServicePort, 64)
	doc := status.Document{Services: []status.Service{
		{Service: "shop/many", Name: "many", VIPs: vips, Ports: many},
		{Service: "shop/a", Name: "a", VIPs: vips, Conflicts: []model.Problem{{Cause: strings.Repeat("port 8080 is http of one pod and tcp of another; ", 5)}}},
		{Service: "shop/b", Name: "b", VIPs: vips},
	}}
	_, out, _ := registrar.Run("status", "--admin-socket", apptest.ServeStatus(t, doc))
	_, services, _ := strings.Cut(out, "\nSERVICE ")
	services, _, _ = strings.Cut("SERVICE "+services, "\nPOD ")
	lines := strings.Split(services, "\n")
	name := strings.Index(lines[0], "NAME")
	var names []string
	for _, line := range lines {
		if len(line) > status.LineWidth && !strings.HasPrefix(line, "shop/many ") {
			t.Errorf("%d characters in a line: %s", len(line), line)
		}
		if line != "" && !strings.HasPrefix(line, "  ") {
			names = append(names, strings.Fields(line[name:])[0])
		}
	}
	if got := strings.Join(names, " "); got != "NAME many a b" || len(lines) < 5 {
		t.Errorf("names in their column are %q:\n%s", got, services)
	}
}

// With --pods-in, the document has only what explain needs to learn the rules of some namespaces' pods.
func TestStatusPodsIn(t *testing.T) {
	socket := apptest.ServeStatus(t, status.Document{
		Ready: true, Attachments: []status.Attachment{{Namespace: "shop", Pod: "kept-1"}, {Namespace: "ops", Pod: "omitted"}, {Namespace: "db", Pod: "kept-2"}},
		Services: []status.Service{{Name: "omitted"}}, KubeServices: []status.KubeService{{Service: "omitted"}}, Routes: []status.RouteParent{{Service: "omitted"}},
	})
	if code, out, errText := registrar.Run("status", "-o", "json", "--pods-in=shop,db", "--admin-socket", socket); code != 0 || strings.Count(out, "kept") != 2 || strings.Contains(out, "omitted") {
		t.Errorf("exit status %d, %s%s", code, out, errText)
	}
	if code, _, errText := registrar.Run("status", "--pods-in=shop", "--admin-socket", socket); code != 1 || !strings.Contains(errText, "pass -o json") {
		t.Errorf("as text: exit status %d, %s", code, errText)
	}
}
