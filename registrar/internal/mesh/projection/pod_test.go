package projection

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newNamedPod returns a pod of shop/s that has a per-pod name.
func newNamedPod(uid, hostname, addr, ports string) model.Endpoint {
	p := newPod(uid, "shop/s", addr, ports)
	p.Metadata = map[string]string{model.HostnameKey: hostname}
	return p
}

// A pod with a hostname is also served under a per-pod name, with its own address, the pod's ports and protocols,
// and its service's SNI. The service itself is unaffected.
func TestPodNames(t *testing.T) {
	t.Parallel()
	plain := newEngine(t, testConfig(), newPod("a", "shop/s", "10.0.0.1", "5432=tcp+ 8080*+"), newPod("b", "shop/s", "10.0.0.2", "5432=tcp+ 8080+ 9090*+"))
	e := newEngine(t, testConfig(), newNamedPod("a", "s-0", "10.0.0.1", "5432=tcp+ 8080*+"), newNamedPod("b", "s-1", "10.0.0.2", "5432=tcp+ 8080+ 9090*+"))
	checkEqual(t, "virtual hosts of the service", formatHosts(mustView(t, e, "shop/s")), formatHosts(mustView(t, plain, "shop/s")))
	checkEqual(t, "clusters of the service", formatClusters(mustView(t, e, "shop/s")), formatClusters(mustView(t, plain, "shop/s")))

	v := mustView(t, e, "shop/s-1.s")
	checkEqual(t, "virtual hosts", formatHosts(v), []string{"s-1.s.shop s-1.s.shop:9090 -> s-1.s.shop", "s-1.s.shop:8080 -> s-1.s.shop:8080", "s-1.s.shop:* -> refuse"})
	checkEqual(t, "clusters", formatClusters(v), []string{
		"s-1.s.shop 9090 http: b", "s-1.s.shop:8080 8080 http: b",
		v.VIP4.String() + ":5432 5432.s.shop tcp: b", "[" + v.VIP6.String() + "]:5432 5432.s.shop tcp: b",
	})
	checkEqual(t, "spellings", v.Spellings, []string{"s-1.s.shop." + domain})
	if whole := mustView(t, e, "shop/s"); v.VIP4 == whole.VIP4 || !v.VIP4.IsValid() {
		t.Errorf("the pod has the address %s, its service %s", v.VIP4, whole.VIP4)
	}
	checkReferences(t, e)
}

// A per-pod name has no endpoints while the pod is gone, and then routes to its replacement at the same VIP. If
// there is no replacement, the name is forgotten.
func TestPodNameFollowsPod(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newNamedPod("old", "s-0", "10.0.0.1", "8080*+"), newNamedPod("other", "s-1", "10.0.0.2", "8080*+"))
	const name = "s-0.s.shop." + domain
	endpoints := func() string {
		c, _ := e.Cluster(name)
		var uids []string
		for _, ep := range c.Endpoints {
			uids = append(uids, ep.UID)
		}
		return strings.Join(uids, " ")
	}
	vip := mustView(t, e, "shop/s-0.s").VIP4
	removePods(e, "old")
	if got := endpoints(); got != "" {
		t.Errorf("after its pod the name leads to %q", got)
	}
	upsertPods(t, e, newNamedPod("new", "s-0", "10.0.0.3", "8080*+"))
	if got := endpoints(); got != "new" || mustView(t, e, "shop/s-0.s").VIP4 != vip {
		t.Errorf("the successor is %q at %s, the address was %s", got, mustView(t, e, "shop/s-0.s").VIP4, vip)
	}
	drained := newNamedPod("new", "s-0", "10.0.0.3", "8080*~")
	drained.Generation = 2
	upsertPods(t, e, drained)
	if c, _ := e.Cluster(name); len(c.Endpoints) != 1 || c.Endpoints[0].Health != model.Healthy {
		t.Errorf("by its own name a terminating pod is %+v", c.Endpoints)
	}
	e.Delete("new", 9, e.now)
	e.Expire(e.now)
	e.Expire(e.now.Add(2 * e.cfg.Retention))
	advanceAll(e)
	if _, ok := e.View(parseKey("shop/s-0.s")); ok {
		t.Error("the name stays after the retention")
	}
	if got := len(mustView(t, e, "shop/s").Clusters); got == 0 {
		t.Error("the service went with its pod")
	}
}

// A pod whose per-pod name would be too long for DNS gets no such name, but still serves its service.
func TestPodNameTooLong(t *testing.T) {
	t.Parallel()
	label := strings.Repeat("s", 63)
	for domainLength, has := range map[int]bool{120: true, 121: false} {
		cfg := testConfig()
		cfg.Domain = strings.Repeat("a", 60) + "." + strings.Repeat("b", domainLength-61)
		p := newPod("a", "shop/"+label, "10.0.0.1", "8080*+")
		p.Metadata = map[string]string{model.HostnameKey: label}
		e := newEngine(t, cfg, p)
		if _, ok := e.View(parseKey("shop/" + label + "." + label)); ok != has {
			t.Errorf("with a domain of %d bytes the pod has a name: %v", domainLength, ok)
		}
		if got := mustView(t, e, "shop/"+label).Ports; len(got) != 1 || got[0].Healthy != 1 {
			t.Errorf("the service's ports are %+v", got)
		}
	}
}

// A pod's name leads to the listening ports of a pod that is not Ready. The service and its
// exports to other meshes do not. Flags that do not fit the ports are ignored.
func TestPodNameOfUnreadyPod(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig())
	for i, tc := range []struct {
		flags string
		want  []uint16
	}{{"", nil}, {"10", []uint16{5432}}, {"11", []uint16{5432, 8080}}, {"01", []uint16{8080}}, {"1", nil}, {"111", nil}, {"xx", nil}} {
		p := newNamedPod("a", "s-0", "10.0.0.1", "5432=tcp- 8080*-")
		p.Generation, p.Metadata[model.ListeningKey] = uint64(i+1), tc.flags
		upsertPods(t, e, p)
		var got []uint16
		for _, number := range []uint16{5432, 8080} {
			if len(e.Endpoints(parseKey("shop/s-0.s"), number)) > 0 {
				got = append(got, number)
			}
			if len(e.Endpoints(parseKey("shop/s"), number)) > 0 || e.Healthy("a", number) {
				t.Errorf("flags %q: the service has the pod on port %d", tc.flags, number)
			}
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("flags %q: the pod's name leads to ports %v, want %v", tc.flags, got, tc.want)
		}
	}
}

// A service whose pods keep changing their account accepts its current pods, and a limited number of former accounts.
func TestFormerAccountsAreLimited(t *testing.T) {
	t.Parallel()
	stays := newNamedPod("stays", "db-0", "10.0.0.1", "8080*+")
	e := newEngine(t, testConfig(), stays)
	for i := range 100 {
		next := newNamedPod("next", "db-1", "10.0.0.2", "8080*+")
		next.Identity.Account = fmt.Sprint("job-", i)
		upsertPods(t, e, next)
		e.TakeDirty()
		for key, current := range map[model.ServiceKey][]model.Endpoint{next.Service: {stays, next}, next.Service.OfPod("db-1"): {next}} {
			entry, _ := e.Entry(key)
			isMissing := func(ep model.Endpoint) bool { return !slices.Contains(entry.Accounts, ep.Identity.SPIFFE()) }
			if slices.ContainsFunc(current, isMissing) || len(entry.Accounts) > len(current)+32 {
				t.Fatalf("after %d accounts, %s accepts %q", i+1, key, entry.Accounts)
			}
		}
		removePods(e, "next")
	}
}
