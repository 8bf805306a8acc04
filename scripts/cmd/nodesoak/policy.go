package main

import (
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
)

// routedService is the parent of the route, and the service that the guest calls.
const routedService = "payments"

// probe is a kind of call from the pod guest. Routes and access rules decide its result, while they always pass the
// calls of the pod client to the called service.
type probe string

const (
	probeGet    probe = "guest-get"
	probePost   probe = "guest-post"
	probeAdmin  probe = "guest-admin"
	probeCanary probe = "guest-canary"
	probeTCP    probe = "guest-tcp"
)

// listProbes returns the target of each probe.
func listProbes() map[probe]string {
	const host = routedService + ".aether.internal"
	return map[probe]string{
		probeGet:    "http://" + host + ":8080/shop/items?rate=5",
		probePost:   "post://" + host + ":8080/shop/items?rate=5",
		probeAdmin:  "http://" + host + ":8080/shop/admin?rate=5",
		probeCanary: "http://" + host + ":8080/shop/items?rate=5&header=x-canary",
		probeTCP:    "tcp://" + host + ":5432?rate=5",
	}
}

// route is a version of the route on port 8080 of routedService. Its effect is written out, so that the checks share
// no code with the mesh.
type route struct {
	name string
	// rules are as in ControlPlane.ApplyRoute. Without rules, the route is deleted.
	rules []string
	// backends are the services that may get the guest's requests, and canary those for probeCanary.
	backends, canary []string
}

// listRoutes returns the versions of the route. The first is in force between rounds.
func listRoutes() []route {
	const shop, canary = "matches: [{path: {value: /shop}}], ", `matches: [{path: {value: /shop}, headers: [{name: x-canary, value: "true"}]}], `
	split := func(payments, orders string) string {
		return controlplane.Backends(controlplane.MeshRef("payments", 8080, "weight: "+payments), controlplane.MeshRef("orders", 8080, "weight: "+orders))
	}
	rest := controlplane.Backends(controlplane.MeshRef(routedService, 8080))
	payments, orders, both := []string{"payments"}, []string{"orders"}, []string{"payments", "orders"}
	return []route{
		{"no route", nil, payments, payments},
		{"weights 100 and 0", []string{shop + split("100", "0"), rest}, payments, payments},
		{"weights 70 and 30", []string{shop + split("70", "30"), rest}, both, both},
		{"weights 0 and 100", []string{shop + split("0", "100"), rest}, orders, orders},
		{"header to orders", []string{canary + split("0", "1"), rest}, payments, orders},
		{"header to payments", []string{canary + split("1", "0"), shop + split("0", "1"), rest}, orders, payments},
	}
}

// listBackends returns the services that may get a probe.
func (r route) listBackends(p probe) []string {
	if p == probeTCP {
		return []string{routedService}
	}
	if p == probeCanary {
		return r.canary
	}
	return r.backends
}

// rule is a version of a service's access rule, with its effect.
type rule struct {
	text    string
	refuses []probe
}

// listRules returns the versions of a rule. The first is in force between rounds.
func listRules() []rule {
	const client, guest = "ns/default/sa/client", "ns/default/sa/guest"
	return []rule{
		{},
		{text: "*=" + client + " " + guest},
		{"*=" + client, []probe{probeGet, probePost, probeAdmin, probeCanary, probeTCP}},
		{"5432=" + client + "; *=mesh", []probe{probeTCP}},
		{"8080=mesh; 8080 /shop/admin=" + client, []probe{probeAdmin}},
		{"8080=mesh; 8080 POST /shop/*=" + client, []probe{probePost}},
		{"8080=" + client + "; 8080 GET /shop/items=mesh", []probe{probePost, probeAdmin}},
	}
}
