package check

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Only a running pod that cannot be reached although no policy denies it fails the check of the network.
func TestPathCheck(t *testing.T) {
	t.Parallel()
	type attempts = []netpath.Attempt
	open := netpath.Attempt{Pod: "shop/a", Node: "node2", Address: netip.MustParseAddrPort("10.2.0.1:15008"), Result: model.DialConnected}
	drop := func(d *netpath.Diagnosis) netpath.Attempt {
		return netpath.Attempt{From: "shop/c", Pod: "shop/b", Node: "node3", Address: open.Address, Result: model.DialTimedOut, Diagnosis: d}
	}
	policy := model.PolicyEffect{Lacking: []string{"shop/closed"}}
	const passed = "connected to pods on 1 of 9 other nodes"
	for name, tt := range map[string]struct {
		test   PathTest
		health Health
		want   string
	}{
		"no pods":  {PathTest{}, Healthy, "not tested, because no other node"},
		"no Envoy": {PathTest{Skipped: "Envoy is away"}, Healthy, "not tested, because Envoy is away"},
		"open":     {PathTest{ToHostnames: attempts{open, open}}, Healthy, passed},
		"firewall": {
			PathTest{ToHostnames: attempts{open, drop(&netpath.Diagnosis{}), drop(nil)}},
			Failing,
			"this node's pods cannot connect to port 15008 of 2 of 3 sampled pods, on node3: the connection to shop/b on node3 timed out: allow TCP port 15008",
		},
		"policy": {PathTest{ToHostnames: attempts{open, drop(&netpath.Diagnosis{Ingress: policy})}}, Healthy, passed},
		"plugin's policy": {
			PathTest{ToHostnames: attempts{drop(&netpath.Diagnosis{Plugins: []string{"AdminNetworkPolicy deny"}}), drop(nil)}},
			Warning,
			"such as AdminNetworkPolicy deny: unless that is intended, make sure that the pod has an access rule (inbound.aether.io/allow)",
		},
		"outage beside it":    {PathTest{ToHostnames: attempts{drop(&netpath.Diagnosis{Plugins: []string{"deny"}}), drop(&netpath.Diagnosis{})}}, Failing, "security groups"},
		"changed TTL":         {PathTest{ToServices: attempts{newTargetAttempt(model.DialUnconfirmed, netpath.Diagnosis{Ingress: policy})}}, Failing, "the network changes TTLs"},
		"deleted pods":        {PathTest{ToHostnames: attempts{open, drop(&netpath.Diagnosis{Gone: true}), drop(nil)}}, Healthy, passed},
		"starting pod":        {PathTest{ToHostnames: attempts{open, drop(&netpath.Diagnosis{Unready: true})}}, Healthy, passed},
		"no API":              {PathTest{ToHostnames: attempts{drop(&netpath.Diagnosis{Error: "API is down"})}}, Warning, "API is down"},
		"interrupted":         {PathTest{ToHostnames: attempts{{Pod: "shop/a", Result: model.DialUnknown, Error: "no socket"}}}, Warning, "could not be tested: no socket"},
		"between pods":        {PathTest{ToServices: attempts{drop(&netpath.Diagnosis{})}}, Warning, "calls to Kubernetes Services fail: this node's pods cannot connect"},
		"policy between pods": {PathTest{ToServices: attempts{open, drop(&netpath.Diagnosis{Egress: policy})}}, Healthy, passed},
	} {
		tt.test.Nodes = 9
		if got := checkNetwork(NodeFacts{Paths: &tt.test}); got.Health() != tt.health || !strings.Contains(fmt.Sprint(got.Found, got.Problems, got.Warnings, got.Notes), tt.want) {
			t.Errorf("%s: got %+v, want %s and %q", name, got, tt.health, tt.want)
		}
	}
}

// newTargetAttempt returns a connection from a pod to a target port.
func newTargetAttempt(result model.DialResult, d netpath.Diagnosis) netpath.Attempt {
	a := netpath.Attempt{From: "shop/a-1", Pod: "shop/web-1", Node: "node2", Address: netip.MustParseAddrPort("10.2.0.1:8080"), AcceptsMarker: true, Result: result}
	if result.IsFailure() {
		a.Diagnosis = &d
	}
	return a
}
