package node

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// ADD refuses a pod with a bad annotation with CNI code 102 and a message that names key, value and fix. It registers
// nothing, leaves no pin and programs no capture.
func TestBadAnnotation(t *testing.T) {
	n := startNode(t, node.Options{})
	tests := []struct {
		name, key, value string
		want             []string
	}{
		{"not a number", "endpoint.aether.io/ports", "8080,http", []string{`"http"`}},
		{"leading zero", "endpoint.aether.io/port", "08080", []string{`"08080"`}},
		{"mesh port", "endpoint.aether.io/ports", "8080,15008", []string{"15008"}},
		{"port 80", "endpoint.aether.io/ports", "8080,80", []string{"80"}},
		{"unknown protocol", "endpoint.aether.io/ports", "8080=quic", []string{"quic"}},
		{"service", "endpoint.aether.io/service", "Pay_ments", []string{"Pay_ments"}},
		{"not supported yet", "capture.aether.io/redirect-all", "true", []string{"not supported by this version"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			annotations := map[string]string{"aether.io/managed": "true", tt.key: tt.value}
			_, err := n.AddPod(t.Context(), node.PodSpec{Name: "bad", Annotations: annotations})
			if err == nil {
				t.Fatal("the pod was added")
			}
			code, text := node.CNIError(err)
			if code != 102 {
				t.Errorf("code %d (%v), want 102", code, err)
			}
			for _, want := range append(tt.want, tt.key) {
				if !strings.Contains(text, want) {
					t.Errorf("text %q, want %q in it", text, want)
				}
			}
		})
	}
	wantNothingAttached(t, n)
}

// ADD refuses a pod whose address lies in the range of service addresses, with a message
// that names the address, the range and the flag. An unmeshed pod with such an address
// starts.
func TestPodWithServiceAddress(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{"--vip-range=10.88.0.0/15"}})
	_, err := n.AddPod(t.Context(), multiPort("payments-1"))
	if err == nil {
		t.Fatal("the pod was added")
	}
	code, text := node.CNIError(err)
	if code != 102 {
		t.Errorf("code %d (%v), want 102", code, err)
	}
	for _, want := range []string{"10.88.0.", "10.88.0.0/15", "--vip-range"} {
		if !strings.Contains(text, want) {
			t.Errorf("text %q, want %q in it", text, want)
		}
	}
	wantNothingAttached(t, n)
	addPod(t, n, node.PodSpec{Name: "plain"})
}

// wantNothingAttached fails the test if the registrar has an attachment or the plugin has a note for one. The
// registrar removes the pins later.
func wantNothingAttached(t *testing.T, n *node.Node) {
	t.Helper()
	files, err := n.Pins()
	notes := slices.DeleteFunc(files, func(name string) bool { return !strings.HasSuffix(name, ".json") })
	if err != nil || len(notes) > 0 {
		t.Errorf("notes of the plugin: %v (%v)", notes, err)
	}
	status, err := n.RegistrarStatus(t.Context())
	if err != nil || len(status.Attachments) > 0 {
		t.Errorf("attachments: %+v (%v)", status.Attachments, err)
	}
}

// While Envoy, the registrar or the mesh DNS is down, ADD of a meshed pod fails with code 11 and a message that names
// the process and the fix, and leaves nothing. Once that process is back, ADD of the same pod succeeds. The plugin's
// own tests check the timeout.
func TestAddDuringOutage(t *testing.T) {
	n := startNode(t, node.Options{})
	tests := []struct {
		name  string
		stop  func() error
		start func(context.Context) error
		want  string
	}{
		{"Envoy", n.Envoy.Kill, n.StartEnvoy, "Envoy"},
		{"registrar", n.Registrar.Kill, n.StartRegistrar, "registrar"},
		{"mesh DNS", n.DNS.Kill, n.StartDNS, "mesh DNS"},
		{
			"Envoy hangs",
			func() error { return n.Envoy.Signal(syscall.SIGSTOP) },
			func(context.Context) error { return n.Envoy.Signal(syscall.SIGCONT) },
			"the node's Envoy has not accepted the pod's listeners: timed out waiting for an acknowledgement",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if err := tt.stop(); err != nil {
				t.Fatal(err)
			}
			_, err := n.AddPod(t.Context(), multiPort("payments-1"))
			code, text := node.CNIError(err)
			if code != 11 || !strings.Contains(text, tt.want) {
				t.Errorf("ADD: %v, want code 11 naming %s", err, tt.want)
			}
			if err := tt.start(t.Context()); err != nil {
				t.Fatal(err)
			}
			if err := n.WaitReady(t.Context()); err != nil {
				t.Fatal(err)
			}
			wantNothingAttached(t, n)
			p := addPod(t, n, multiPort("payments-1"))
			waitHealthy(t, n, 8080, 1)
			if err := p.Delete(t.Context()); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// `registrar check` reports a hung mesh DNS, even if nothing has changed since its last response.
func TestCheckHungDNS(t *testing.T) {
	n := startNode(t, node.Options{})
	check := func() string {
		out, _ := exec.CommandContext(t.Context(), n.Binary("registrar"), "check").CombinedOutput()
		return string(out)
	}
	const hangs = "mesh DNS is not responding"
	if out := check(); strings.Contains(out, hangs) {
		t.Errorf("a healthy node:\n%s", out)
	}
	if err := n.DNS.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	if out := check(); !strings.Contains(out, hangs) {
		t.Errorf("mesh DNS hangs:\n%s", out)
	}
	if err := n.DNS.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
}

// ADD waits for a mesh DNS that restarts, as it does for Envoy and the registrar.
func TestAddWaitsForDNS(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	waitHealthy(t, n, 8080, 1)
	if err := n.DNS.Kill(); err != nil {
		t.Fatal(err)
	}
	added := make(chan error, 1)
	client, err := n.NewPod(t.Context(), node.PodSpec{Name: "client", Annotations: map[string]string{"endpoint.aether.io/ports": "none"}})
	if err != nil {
		t.Fatal(err)
	}
	go func() { added <- client.Add(t.Context()) }()
	if err := n.StartDNS(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := <-added; err != nil {
		t.Fatal(err)
	}
	if got, err := client.Lookup(t.Context(), "payments.aether.internal"); err != nil || got.Rcode != "NOERROR" {
		t.Errorf("the first lookup: %+v (%v)", got, err)
	}
}

// If the registrar is replaced during an ADD, the new registrar completes the ADD.
func TestAddWaitsForNextRegistrar(t *testing.T) {
	n := startNode(t, node.Options{Plugin: longTimeoutConfig})
	addPod(t, n, multiPort("payments-1"))
	waitHealthy(t, n, 8080, 1)
	if err := n.Envoy.Signal(syscall.SIGSTOP); err != nil { // the ADD waits for its listeners
		t.Fatal(err)
	}
	pod, err := n.NewPod(t.Context(), multiPort("payments-2"))
	if err != nil {
		t.Fatal(err)
	}
	added := make(chan error, 1)
	go func() { added <- pod.Add(t.Context()) }()
	for attachments := 0; attachments < 2; {
		status, err := n.RegistrarStatus(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		attachments = len(status.Attachments)
	}
	if err := n.Registrar.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := n.Envoy.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if err := n.StartRegistrar(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := <-added; err != nil {
		t.Fatal(err)
	}
	if status, err := n.RegistrarStatus(t.Context()); err != nil || len(status.Attachments) != 2 {
		t.Errorf("attachments: %+v (%v)", status.Attachments, err)
	}
}

// The registrar's list of bypassed namespaces has precedence over the list in the plugin's
// configuration, which may be older.
func TestBypassedByRegistrar(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{"--bypass-namespaces=shop"}})
	spec := multiPort("payments-1")
	spec.Namespace = "shop"
	p := addPod(t, n, spec)
	if out, err := p.Exec(t.Context(), "nft", "list", "tables"); err != nil || out != "" {
		t.Errorf("nft tables %q (%v), want none", out, err)
	}
	if status, err := n.RegistrarStatus(t.Context()); err != nil || len(status.Attachments) > 0 {
		t.Errorf("attached: %+v (%v), want nothing", status.Attachments, err)
	}
}

// A pod that did not opt in starts without a registrar, and its traffic is never captured.
func TestUnmeshedPod(t *testing.T) {
	n := startNode(t, node.Options{})
	p := addPod(t, n, node.PodSpec{Name: "plain"})
	if err := n.Registrar.Kill(); err != nil {
		t.Fatal(err)
	}
	late := addPod(t, n, node.PodSpec{Name: "late"})
	optedOut := addPod(t, n, node.PodSpec{Name: "out", Annotations: map[string]string{"aether.io/managed": "false", "endpoint.aether.io/ports": "8080"}})
	for _, p := range []*node.Pod{p, late, optedOut} {
		if out, err := p.Exec(t.Context(), "nft", "list", "tables"); err != nil || out != "" {
			t.Errorf("%s: nft tables %q (%v), want none", p.Spec.Name, out, err)
		}
		if got, err := p.Lookup(t.Context(), node.OutsideName); err != nil || !slices.Equal(got.Addresses, []string{node.WebIP}) {
			t.Errorf("%s: lookup %+v (%v)", p.Spec.Name, got, err)
		}
		if got, err := p.Lookup(t.Context(), "payments.aether.internal"); err != nil || got.Rcode != "NXDOMAIN" || got.TTL != 77 {
			t.Errorf("%s: lookup of a mesh name %+v (%v), want a response from the pod's resolver", p.Spec.Name, got, err)
		}
	}
}

// Without a registrar, DEL succeeds and writes a note, which the registrar replays at its
// start to remove the pod from the mesh.
func TestDelWithoutRegistrar(t *testing.T) {
	n := startNode(t, node.Options{})
	p := addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	if err := n.Registrar.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := p.Delete(t.Context()); err != nil {
		t.Errorf("DEL: %v", err)
	}
	notes, err := filepath.Glob("/run/portolan/spool/*")
	if err != nil || len(notes) == 0 {
		t.Errorf("notes in the spool: %v (%v), want one", notes, err)
	}
	if err := n.StartRegistrar(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := n.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	wait.Within(t, readyTimeout, func() string {
		status, err := n.RegistrarStatus(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if len(status.Attachments) != 1 || status.Attachments[0].Pod != client.Spec.Name {
			return "attachments other than the client's"
		}
		if notes, err := filepath.Glob("/run/portolan/spool/*"); err != nil || len(notes) != 0 {
			return fmt.Sprintf("notes left in the spool: %v (%v)", notes, err)
		}
		return ""
	})
	if got, err := client.Curl(t.Context(), "http://payments.aether.internal/"); err != nil || got.String() != "503" {
		t.Errorf("a request for the deleted pod: %s (%v), want 503", got, err)
	}
}

// DEL succeeds when it is repeated, after the network namespace was deleted, and for an old
// sandbox of a pod, without any effect on the pod's new sandbox.
func TestRepeatedDel(t *testing.T) {
	n := startNode(t, node.Options{})
	old := addPod(t, n, multiPort("payments-1"))
	if err := old.Vanish(); err != nil {
		t.Fatal(err)
	}
	current := addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	for range 2 {
		if err := old.Del(t.Context()); err != nil {
			t.Errorf("DEL of the old sandbox: %v", err)
		}
	}
	waitHealthy(t, n, 8080, 1)
	if got, err := client.Curl(t.Context(), "http://payments.aether.internal/"); err != nil || got.String() != "200 payments-1:8080" {
		t.Errorf("the new sandbox: %s (%v)", got, err)
	}
	for range 2 {
		if err := current.Del(t.Context()); err != nil {
			t.Errorf("DEL: %v", err)
		}
	}
}

// CHECK succeeds for an unchanged pod and fails with code 100 after its rules were deleted.
// STATUS reports whether pods can be added. GC removes the attachments that the runtime does
// not list.
func TestCheckStatusGC(t *testing.T) {
	n := startNode(t, node.Options{Plugin: map[string]any{"reportStatus": true}})
	ctx := t.Context()
	p := addPod(t, n, multiPort("payments-1"))
	orphan := addPod(t, n, multiPort("payments-2"))
	if err := n.Check(ctx, p); err != nil {
		t.Errorf("CHECK: %v", err)
	}
	if _, err := p.Exec(ctx, "nft", "delete", "table", "inet", "portolan"); err != nil {
		t.Fatal(err)
	}
	if code, _ := node.CNIError(n.Check(ctx, p)); code != 100 {
		t.Errorf("CHECK without the rules: %v, want code 100", n.Check(ctx, p))
	}
	if err := orphan.Vanish(); err != nil {
		t.Fatal(err)
	}
	if err := n.GC(ctx); err != nil {
		t.Errorf("GC: %v", err)
	}
	status, err := n.RegistrarStatus(ctx)
	if err != nil || len(status.Attachments) != 1 || status.Attachments[0].Attachment != p.ContainerID+"-eth0" {
		t.Errorf("after GC: %+v (%v), want only payments-1", status.Attachments, err)
	}
	if err := n.Status(ctx); err != nil {
		t.Errorf("STATUS: %v", err)
	}
	if err := n.Registrar.Kill(); err != nil {
		t.Fatal(err)
	}
	if code, _ := node.CNIError(n.Status(ctx)); code != 50 && code != 51 {
		t.Errorf("STATUS without the registrar: %v, want code 50 or 51", n.Status(ctx))
	}
}

// After every pod is deleted there is no attachment, no allocated address, no listener in Envoy
// and, when the registrar has swept, no pinned network namespace.
func TestDeleteAllPods(t *testing.T) {
	n := startNode(t, node.Options{})
	pods := []*node.Pod{addPod(t, n, multiPort("payments-1")), addPod(t, n, multiPort("payments-2")), addClient(t, n, "client")}
	waitHealthy(t, n, 9090, 2)
	for _, p := range pods {
		if err := p.Delete(t.Context()); err != nil {
			t.Error(err)
		}
	}
	wantNothingAttached(t, n)
	wait.Within(t, readyTimeout, func() string {
		listeners, err := n.EnvoyAdmin(t.Context(), "/listeners")
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(listeners)
	})
	leases, err := filepath.Glob("/var/lib/cni/networks/pods/1*")
	if err != nil || len(leases) > 0 {
		t.Errorf("addresses left: %v (%v)", leases, err)
	}
	wait.Within(t, readyTimeout, func() string {
		pins, err := n.Pins()
		if err != nil || len(pins) > 0 {
			return fmt.Sprintf("pinned network namespaces: %v (%v)", pins, err)
		}
		return ""
	})
}

// A pod can be added, called and deleted with a conflist of every version that the plugin
// supports.
func TestSpecVersions(t *testing.T) {
	for _, version := range []string{"0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"} {
		t.Run(version, func(t *testing.T) {
			n := startNode(t, node.Options{CNIVersion: version})
			p := addPod(t, n, multiPort("payments-1"))
			waitHealthy(t, n, 8080, 1)
			if got, err := p.Curl(t.Context(), "http://payments.aether.internal/"); err != nil || got.String() != "200 payments-1:8080" {
				t.Errorf("%s (%v)", got, err)
			}
			if err := p.Delete(t.Context()); err != nil {
				t.Error(err)
			}
			wantNothingAttached(t, n)
		})
	}
}
