package upgrade

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
)

// The data plane of a release without access rules enforces a rule on HTTP ports. On a tcp port it denies everybody, and
// check reports that until the data plane is replaced. After a rollback the pod still refuses plaintext and passes its
// probes, and a second upgrade enforces the whole rule again.
func TestAccessOverUpgrade(t *testing.T) {
	for _, release := range listReleases(t) {
		if isBeforeThird(release) {
			t.Run(release, func(t *testing.T) { checkAccessUpgrade(t, release) })
		}
	}
}

func checkAccessUpgrade(t *testing.T, release string) {
	t.Helper()
	c := linkPrograms(t, release)
	c.Node = nodetest.Start(t, node.Options{Bin: c.bin, RegistrarFlags: []string{"--sweep-interval=200ms"}})
	addPod := func(name string, annotations map[string]string) *node.Pod {
		annotations[annotation.KeyPorts] = "8080,5432=tcp"
		return nodetest.AddPod(t, c.Node, node.PodSpec{Name: name, Annotations: annotations, Servers: []node.Server{{Listen: []string{"http:8080", "tcp:5432"}}}})
	}
	allowed, denied := addPod("allowed", map[string]string{}), addPod("denied", map[string]string{})
	const (
		admitted   = "HTTP 200, banner true"
		refused    = "HTTP 403, banner false"
		onlyByHTTP = "HTTP 200, banner false"
	)

	c.replaceRegistrar(t, today)
	vault := addPod("vault", map[string]string{annotation.KeyAllow: "*=ns/default/sa/allowed"})
	awaitAccess(t, allowed, denied, admitted) // a pod without a rule does not need the new data plane
	awaitAccess(t, allowed, vault, onlyByHTTP)
	awaitAccess(t, denied, vault, refused)
	wantOnlyProbes(t, denied, vault)
	awaitReported(t, c.Node, true)

	wantEnforced := func() {
		c.restartDataPlane(t)
		awaitAccess(t, allowed, vault, admitted)
		awaitAccess(t, denied, vault, refused)
		wantOnlyProbes(t, denied, vault)
		awaitReported(t, c.Node, false)
	}
	wantEnforced()

	c.replaceRegistrar(t, release)
	awaitAccess(t, denied, vault, admitted) // the release has no rules for calls through the mesh
	wantOnlyProbes(t, denied, vault)

	c.replaceRegistrar(t, today)
	wantEnforced()
}

// startIntruder adds a pod that the service's rule refuses, and that sends requests until the test ends. None may reach
// the service. The returned function checks the responses to new calls, plaintext and probes.
func (c *cluster) startIntruder(t *testing.T) (checkRule func()) {
	t.Helper()
	intruder := nodetest.AddPod(t, c.Node, node.PodSpec{Name: "intruder", Annotations: map[string]string{annotation.KeyPorts: "none"}})
	requests := load.Get(t, intruder, "-c", "2", "-rate", "100", "http://"+service+"/")
	t.Cleanup(func() {
		// While the data plane is down, requests fail in other ways.
		answers := requests.Stop(t, load.Want{AnyFailure: true}).Answers
		for got := range answers {
			if strings.HasPrefix(got, "200") || answers["403"] == 0 {
				t.Fatalf("the intruder got %v", answers)
			}
		}
	})
	return func() {
		t.Helper()
		reply, httpErr := intruder.Curl(t.Context(), "http://"+service+"/")
		raw, tcpErr := intruder.TCP(t.Context(), service+":5432")
		if err := errors.Join(httpErr, tcpErr); err != nil || reply.Status != http.StatusForbidden || raw.Banner != "" {
			t.Errorf("the intruder got HTTP %d and the banner %q (%v)", reply.Status, raw.Banner, err)
		}
		wantOnlyProbes(t, intruder, c.pods[0])
	}
}

// awaitAccess waits until the calls to a pod's HTTP port and tcp port, by its mesh name, have this result.
func awaitAccess(t *testing.T, from, to *node.Pod, want string) {
	t.Helper()
	name := to.Spec.Name + ".aether.internal"
	nodetest.Eventually(t, waitTimeout, func() string {
		reply, httpErr := from.Curl(t.Context(), "http://"+name+"/")
		raw, tcpErr := from.TCP(t.Context(), name+":5432")
		got := fmt.Sprintf("HTTP %d, banner %t", reply.Status, raw.Banner != "")
		if err := errors.Join(httpErr, tcpErr); err != nil || got != want {
			return fmt.Sprintf("%s calls %s: %s (%v), want %s", from.Spec.Name, name, got, err, want)
		}
		return ""
	})
}

// wantOnlyProbes checks that root on the node reaches the pod's address, and that a pod in plaintext does not.
func wantOnlyProbes(t *testing.T, from, to *node.Pod) {
	t.Helper()
	address := netip.AddrPortFrom(to.IP(), 8080).String()
	if conn, err := node.Dial(t.Context(), from.Netns, "tcp", address); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Fatalf("plaintext to %s: %v (%v), want a refusal", address, conn, err)
	}
	probe, err := (&net.Dialer{Timeout: waitTimeout}).DialContext(t.Context(), "tcp", address)
	if err != nil {
		t.Fatalf("probe: %v", err)
	}
	_ = probe.Close()
}

// awaitReported waits until check does or does not report the vault.
func awaitReported(t *testing.T, n *node.Node, want bool) {
	t.Helper()
	nodetest.Eventually(t, waitTimeout, func() string {
		if problems := nodetest.ListProblems(t, n); strings.Contains(problems, "default/vault") != want {
			return fmt.Sprintf("check reports %q; want a problem of the vault: %t", problems, want)
		}
		return ""
	})
}
