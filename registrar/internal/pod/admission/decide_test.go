package admission

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

var (
	now   = time.Unix(1000, 0)
	rules = Rules{
		TrustDomain: "aether.internal", Bypass: []string{"kube-system"}, PortMode: model.PortMode15009,
		ServiceRanges: model.Ranges{netip.MustParsePrefix("198.18.0.0/15")},
	}
)

// newRequest returns the ADD request for the pod of newWorkload.
func newRequest(annotations map[string]string) *cniv1.AddRequest {
	return &cniv1.AddRequest{
		Attachment: &cniv1.Attachment{ContainerId: "c1", Ifname: "eth0"}, Addresses: []string{"10.1.0.2"},
		CniArgs: map[string]string{cniv1.ArgName: "payments-1", cniv1.ArgNamespace: "default", cniv1.ArgUID: "u1"}, Annotations: annotations, AnnotationsKnown: true,
	}
}

func newWorkload(annotations map[string]string) model.Workload {
	return model.Workload{
		Namespace: "default", Name: "payments-1", UID: "u1", ObjectUID: "u1", Account: "till",
		Annotations: annotations, Running: true, Ready: true,
	}
}

func multiPort() map[string]string {
	return map[string]string{annotation.KeyPorts: "8080,9090=h2", annotation.KeyService: "payments"}
}

// formatProblems returns problems as reason: message.
func formatProblems(problems []model.Problem) []string {
	var out []string
	for _, p := range problems {
		out = append(out, p.Reason+": "+p.String())
	}
	return out
}

// The pod in the Kubernetes API is needed unless the pod stays out anyway. If it is unknown, a pod that asks for the
// mesh fails, because its account is unknown, and any other pod starts.
func TestWithoutWorkload(t *testing.T) {
	t.Parallel()
	unknown := errors.New("no such pod")
	for _, tt := range []struct {
		name    string
		edit    func(*cniv1.AddRequest)
		needs   bool
		waits   bool
		because string
	}{
		{"it asks for the mesh", func(*cniv1.AddRequest) {}, true, true, "no such pod"},
		{"it says nothing", func(r *cniv1.AddRequest) { r.Annotations = nil }, true, false, "adopted if a label opts it in"},
		{"its annotations are not known", func(r *cniv1.AddRequest) { r.AnnotationsKnown = false }, true, false, "adopted if a label opts it in"},
		{"it stays out", func(r *cniv1.AddRequest) { r.Annotations = map[string]string{annotation.KeyManaged: "false"} }, false, false, ""},
		{"its namespace is bypassed", func(r *cniv1.AddRequest) { r.CniArgs[cniv1.ArgNamespace] = "kube-system" }, false, false, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			req := newRequest(multiPort())
			tt.edit(req)
			if got := rules.NeedsWorkload(req); got != tt.needs {
				t.Fatalf("needs the workload: %v, want %v", got, tt.needs)
			}
			if !tt.needs {
				if d, err := rules.Decide(req, nil, now); err != nil || d.Meshed {
					t.Errorf("decided %+v, %v", d, err)
				}
				return
			}
			d, err := WithoutWorkload(req, false, unknown)
			reason := d.Reason.String()
			if err != nil {
				reason = err.Error()
			}
			if (err != nil) != tt.waits || d.Meshed || !strings.Contains(reason, tt.because) {
				t.Errorf("got %+v, %v; want %q", d, err, tt.because)
			}
		})
	}
}

// Without Kubernetes, nothing calls Edits, so the decision itself reports the invalid entries of rate limits and faults.
func TestInvalidLimitWithoutWorkload(t *testing.T) {
	t.Parallel()
	annotations := map[string]string{annotation.KeyPorts: "8080,9090", annotation.KeyRateLimit: "8080=0; 9090=5"}
	for want, w := range []*model.Workload{new(newWorkload(annotations)), nil} {
		d, err := rules.Decide(newRequest(annotations), w, now)
		if err != nil || d.Pod.Access.Limits.String() != "9090=5" || len(d.AccessProblems) != want {
			t.Errorf("got the limits %q and the problems %v (%v), want %d problems", d.Pod.Access.Limits, d.AccessProblems, err, want)
		}
	}
}

// Account, opt-in and ports come from the API object.
func TestDecideInACluster(t *testing.T) {
	t.Parallel()
	joined := func(edit func(*model.Workload)) *model.Workload {
		w := newWorkload(nil)
		edit(&w)
		return &w
	}
	tests := []struct {
		name       string
		request    map[string]string
		workload   *model.Workload
		meshed     bool
		wantReason string
		wantPorts  int
		service    string
	}{
		{"annotated", multiPort(), joined(func(w *model.Workload) { w.Annotations, w.Hostname = multiPort(), "till-0" }), true, "by annotation", 2, "payments"},
		{"the account names the service", nil, joined(func(w *model.Workload) { w.Annotations = map[string]string{annotation.KeyPorts: "8080"} }), true, "by annotation", 1, "till"},
		{"the object's annotations are newer", map[string]string{annotation.KeyPorts: "7000"}, joined(func(w *model.Workload) { w.Annotations = multiPort() }), true, "by annotation", 2, "payments"},
		{"by label", nil, joined(func(w *model.Workload) { w.OptIn = annotation.Joined }), true, "by the label", 1, "till"},
		{"out by label", nil, joined(func(w *model.Workload) { w.OptIn = annotation.Out }), false, `"false"`, 0, ""},
		{"the pod's annotation wins over labels", nil, joined(func(w *model.Workload) {
			w.OptIn, w.Annotations = annotation.Joined, map[string]string{annotation.KeyManaged: "false"}
		}), false, `"false"`, 0, ""},
		{"ports and a namespace that stays out", nil, joined(func(w *model.Workload) { w.OptIn, w.Annotations = annotation.Out, multiPort() }), true, "by annotation", 2, "payments"},
		{"a label with an invalid value", nil, joined(func(w *model.Workload) { w.OptInProblem = model.Problem{Cause: "label of the pod: neither"} }), false, "neither", 0, ""},
		{"host network", multiPort(), joined(func(w *model.Workload) { w.HostNetwork, w.Annotations = true, multiPort() }), false, "node's network", 0, ""},
		{"ended", multiPort(), joined(func(w *model.Workload) { w.Ending, w.Annotations = model.Finished, multiPort() }), false, "has terminated", 0, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			d, err := rules.Decide(newRequest(tt.request), tt.workload, now)
			if err != nil {
				t.Fatal(err)
			}
			if d.Meshed != tt.meshed || !strings.Contains(d.Reason.String(), tt.wantReason) {
				t.Fatalf("meshed %v, %q; want %v, %q", d.Meshed, d.Reason.String(), tt.meshed, tt.wantReason)
			}
			if !d.Meshed {
				return
			}
			if len(d.Pod.Ports) != tt.wantPorts || d.Pod.Service.Name != tt.service || d.Pod.UID != "u1" || d.Pod.Hostname != tt.workload.Hostname {
				t.Errorf("pod %+v", d.Pod)
			}
			if got := d.Pod.Identity.SPIFFE(); got != "spiffe://aether.internal/ns/default/sa/till" {
				t.Errorf("identity %s", got)
			}
		})
	}
}

// The runtime's resolv.conf takes precedence. If the runtime reports none, it is derived from the pod's spec.
func TestResolvConf(t *testing.T) {
	t.Parallel()
	w := newWorkload(multiPort())
	w.ResolvConf = model.ResolvConf{Servers: []netip.Addr{netip.MustParseAddr("10.7.0.53")}, Searches: []string{"corp.test"}}
	for _, tc := range []struct {
		name     string
		given    *cniv1.DNSConfig
		workload *model.Workload
		want     model.ResolvConf
	}{
		{"the runtime's", &cniv1.DNSConfig{Servers: []string{"10.96.0.10"}, Searches: []string{"a.test"}}, &w, model.ResolvConf{Servers: []netip.Addr{netip.MustParseAddr("10.96.0.10")}, Searches: []string{"a.test"}}},
		{"the runtime's, like the node's", &cniv1.DNSConfig{}, &w, model.ResolvConf{}},
		{"the spec's", nil, &w, w.ResolvConf},
		{"neither", nil, nil, model.ResolvConf{}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			req := newRequest(multiPort())
			req.DnsConfig = tc.given
			d, err := rules.Decide(req, tc.workload, now)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tc.want, d.Pod.ResolvConf, cmp.Comparer(func(a, b netip.Addr) bool { return a == b }), cmpopts.EquateEmpty()); diff != "" {
				t.Errorf("resolv.conf (-want +got):\n%s", diff)
			}
		})
	}
}

// An address that the chain's result lists twice counts once. A record with a duplicate would be rejected, and the pod
// would get no requests.
func TestAddressListedTwice(t *testing.T) {
	t.Parallel()
	req := newRequest(multiPort())
	req.Addresses = []string{"10.1.0.2/16", "fd00::2", "10.1.0.2", "::ffff:10.1.0.2"}
	d, err := rules.Decide(req, nil, now)
	if want := []netip.Addr{netip.MustParseAddr("10.1.0.2"), netip.MustParseAddr("fd00::2")}; err != nil || !slices.Equal(d.Pod.Addresses, want) {
		t.Errorf("addresses %v, %v, want %v", d.Pod.Addresses, err, want)
	}
}

// A ServiceAccount with a dot cannot name a service, and the error names the fix. A pod that applies the fix keeps its
// account as its identity.
func TestAccountThatNamesNoService(t *testing.T) {
	t.Parallel()
	w := newWorkload(map[string]string{annotation.KeyPorts: "8080"})
	w.Account = "till.v2"
	req := newRequest(nil)
	_, err := rules.Decide(req, &w, now)
	want := `the pod's ServiceAccount "till.v2" cannot name its service, as it is not a DNS label: give the pod the annotation endpoint.aether.io/service, `
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
	w.Annotations[annotation.KeyService] = "till"
	d, err := rules.Decide(req, &w, now)
	if err != nil || d.Pod.Service.Name != "till" || d.Pod.Identity.SPIFFE() != "spiffe://aether.internal/ns/default/sa/till.v2" {
		t.Errorf("with the annotation: %+v, %v", d.Pod, err)
	}
}

// The problem of a running pod outside the mesh names the fix.
func TestHintForUnmeshedPod(t *testing.T) {
	t.Parallel()
	const (
		node    = "the pod uses the node's network and has no separate ports to capture; remove hostNetwork or the mesh's annotations from the pod"
		service = "the pod is not in the mesh, although it has the annotation endpoint.aether.io/service: "
		slip    = "the mesh ignores the unknown annotation endpoint.aether.io/prots: write endpoint.aether.io/ports; the pod is not in the mesh: "
	)
	for _, tt := range []struct {
		name        string
		annotations map[string]string
		edit        func(*model.Workload)
		want        string
	}{
		{"service alone", map[string]string{annotation.KeyService: "a"}, nil, model.ReasonUnmeshed + ": " + service + "no port annotation and no aether.io/managed; add endpoint.aether.io/ports"},
		{"service alone, the node's network", map[string]string{annotation.KeyService: "a"}, func(w *model.Workload) { w.HostNetwork = true }, model.ReasonUnmeshed + ": " + service + node},
		{"ports, the node's network", map[string]string{annotation.KeyPorts: "8080"}, func(w *model.Workload) { w.HostNetwork = true }, model.ReasonUnmeshed + ": " + strings.Replace(node, ";", ":", 1)},
		{"invalid ports, the node's network", map[string]string{annotation.KeyPorts: "no"}, func(w *model.Workload) { w.HostNetwork = true }, model.ReasonUnmeshed + ": " + strings.Replace(node, ";", ":", 1)},
		{"a slip", map[string]string{"endpoint.aether.io/prots": "1"}, nil, model.ReasonUnknown + ": " + slip + "no port annotation and no aether.io/managed"},
		{"a slip, the node's network", map[string]string{"endpoint.aether.io/prots": "1"}, func(w *model.Workload) { w.HostNetwork = true }, model.ReasonUnknown + ": " + slip + node},
		{"a label with an invalid value", nil, func(w *model.Workload) { w.OptInProblem = model.Problem{Cause: "label of the pod: write this"} }, model.ReasonInvalid + ": the pod is not in the mesh: label of the pod: write this"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newWorkload(tt.annotations)
			if tt.edit != nil {
				tt.edit(&w)
			}
			_, wrong := rules.Outside(w)
			if diff := cmp.Diff([]string{tt.want}, formatProblems(wrong)); diff != "" {
				t.Errorf("problems (-want +got):\n%s", diff)
			}
		})
	}
}
