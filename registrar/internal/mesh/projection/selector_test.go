package projection

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newReplica returns a pod of default/s with metadata such as "version=v2 tier=gold".
func newReplica(name, addr, ports, metadata string) model.Endpoint {
	p := newPod(name, "default/s", addr, ports)
	p.PodName, p.Metadata = name, map[string]string{}
	for field := range strings.FieldsSeq(metadata) {
		k, v, _ := strings.Cut(field, "=")
		p.Metadata[k] = v
	}
	return p
}

// A selector routes to the port's pods that match all its terms, for every spelling of the port. If none match, the
// cluster has no endpoints and never falls back to another pod.
func TestSubsets(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(),
		newReplica("s-0", "10.0.0.1", "8080*+", "version=v1"),
		newReplica("s-1", "10.0.0.2", "8080*+ 9090+", "version=v2 tier=gold"),
		newReplica("s-2", "10.0.0.3", "5432=tcp+ 8080*+ 9090+", "version=v2"),
		newReplica("s-3", "10.0.0.4", "8080*~ 9090-", "version=v2 note=a%20b&c"),
	)
	vip := mustView(t, e, "default/s").VIP4.String()
	for _, tt := range []struct{ name, want string }{
		{"s.aether.internal?version=v2", "real 8080: s-1 s-2 s-3~"},
		{"s.aether.internal:8080?version=v2", "real 8080: s-1 s-2 s-3~"},
		{"s.aether.internal:9090?version=v2", "real 9090: s-1 s-2"},
		{"s.default.aether.internal:9090?tier=gold&version=v2", "real 9090: s-1"},
		{"http://" + vip + ":9090?pod=s-2", "real http.9090.s.default: s-2"},
		{"s.aether.internal:9090?pod=s-2&version=v2", "real 9090: s-2"},
		{"s.aether.internal:9090?pod=s-2&version=v1", "real 9090:"},
		{"s.aether.internal:9090?pod=s-0", "real 9090:"}, // it serves only 8080
		{"s.aether.internal:9090?version=v1", "real 9090:"},
		{"s.aether.internal?version=v1&version=v2", "real 8080:"},
		{"s.aether.internal?release=v2", "real 8080:"},
		{"s.aether.internal?version=", "real 8080:"},
		{"s.aether.internal?node=", "real 8080:"},
		{"s.aether.internal?note=a%2520b%26c", "real 8080: s-3~"},
		{"s.aether.internal:5432?version=v2", "tombstone"},
		{"s.aether.internal:7777?version=v2", "tombstone"},
		{"unknown.aether.internal?version=v2", "tombstone"},
		{vip + ":5432?version=v2", "tombstone"},
		{"evil.com?version=v2", "refused"},
		{"s.aether.internal?", "refused"},
		{"s.aether.internal?a=%zz", "refused"},
		{"?version=v2", "refused"},
	} {
		a := e.Resolve(tt.name)
		got := a.Kind.String()
		if a.Kind == Real {
			got += " " + a.Cluster.SNI + ":"
			if a.Cluster.Name != tt.name || a.Cluster.EDSName != tt.name || !a.Alias {
				t.Errorf("%s: cluster %+v", tt.name, a)
			}
		}
		for _, ep := range a.Cluster.Endpoints {
			got += " " + ep.UID
			if ep.Health == model.Draining {
				got += "~"
			}
		}
		if got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
	checkReferences(t, e)
}

// A pod with a new metadata key changes the subsets' endpoints, but not the bytes of any cluster.
func TestSubsetsFollowPods(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(), newReplica("s-0", "10.0.0.1", "8080*+ 9090+", ""))
	const name = "s.aether.internal:9090?version=v2"
	e.Resolve(name)
	e.TakeDirty()
	upsertPods(t, e, newReplica("s-1", "10.0.0.2", "8080*+ 9090+", "version=v2"))
	for _, c := range e.TakeDirty() {
		if c.Shape || c.Clusters || !slices.Contains(c.Ports, 9090) {
			t.Errorf("a pod with a new key is the change %+v", c)
		}
	}
	if c, ok := e.Cluster(name); !ok || len(c.Endpoints) != 1 || c.Endpoints[0].UID != "s-1" {
		t.Errorf("%+v, %v", c, ok)
	}
}

// Subsets and unknown names have separate limits, so neither can exhaust the other.
func TestSubsetCap(t *testing.T) {
	t.Parallel()
	cfg := testConfig()
	cfg.UnknownCap = 10
	e := newEngine(t, cfg, newPod("a", "default/s", "10.0.0.1", "8080*+"))
	kinds := map[AnswerKind]int{}
	for i := range 100 {
		kinds[e.Resolve(fmt.Sprintf("s.aether.internal?version=%d", i)).Kind]++
	}
	if want := map[AnswerKind]int{Real: 13, Refused: 87}; !maps.Equal(kinds, want) || !e.EmptySubsetsAtCap() || e.MatchedSubsets().AtCap() || e.AtCap() {
		t.Errorf("answers %v, want %v; caps %v %v %v", kinds, want, e.EmptySubsetsAtCap(), e.MatchedSubsets().AtCap(), e.AtCap())
	}
	for i := range 10 {
		if a := e.Resolve(fmt.Sprintf("unknown%d.aether.internal", i)); a.Kind != Tombstone {
			t.Errorf("unknown name %d: %s", i, a.Kind)
		}
	}
	for i := range 100 {
		e.Forget(fmt.Sprintf("s.aether.internal?version=%d", i))
	}
	if e.EmptySubsetsAtCap() || !e.AtCap() || e.Subsets() != 0 || e.Asked() != 10 {
		t.Errorf("after Forget %d subsets and %d names remain", e.Subsets(), e.Asked())
	}
}

// Subsets that match a pod have their own limit, and stop counting toward it when their last pod is gone. A refused
// subset is reported once a pod matches it.
func TestMatchedSubsetCap(t *testing.T) {
	t.Parallel()
	cfg := testConfig()
	cfg.UnknownCap = 4
	e := newEngine(t, cfg, newReplica("s-0", "10.0.0.1", "8080*+", "k0=v k1=v k2=v k3=v k4=v k5=v"))
	for i := range 20 {
		e.Resolve(fmt.Sprintf("s.aether.internal?version=%d", i))
	}
	matched := func(i int) string { return fmt.Sprintf("s.aether.internal?k%d=v", i) }
	for i, want := range []AnswerKind{Real, Real, Real, Real, Real, Refused} {
		if got := e.Resolve(matched(i)).Kind; got != want || e.MatchedSubsets().AtCap() != (i >= 3) {
			t.Errorf("subset %d: got %s, want %s; at the cap: %v", i, got, want, e.MatchedSubsets().AtCap())
		}
	}
	e.TakeDirty()
	next := newReplica("s-0", "10.0.0.1", "8080*+", "version=19")
	next.Generation++
	upsertPods(t, e, next)
	const refused = "s.aether.internal?version=19"
	if changes := e.TakeDirty(); len(changes) != 1 || !slices.Equal(changes[0].Resolvable, []string{refused}) {
		t.Errorf("changes %+v", changes)
	}
	for i := range 5 {
		if got := e.Resolve(matched(i)).Kind; got != Refused {
			t.Errorf("subset %d without its pod: %s", i, got)
		}
	}
	if a := e.Resolve(refused); len(a.Cluster.Endpoints) != 1 || e.MatchedSubsets().AtCap() || e.Subsets() != 6 {
		t.Errorf("got %+v with %d subsets", a, e.Subsets())
	}
}

// Each HTTP port is selectable by all its names, and can list the pods that serve it.
func TestSelectablePorts(t *testing.T) {
	t.Parallel()
	e := newEngine(t, testConfig(),
		newReplica("s-0", "10.0.0.1", "5432=tcp+ 8080*+ 9090-", "note=a_&b"),
		newReplica("s-1", "10.0.0.2", "8080*~ 9090+", "version=v2"),
		newPod("t-0", "shop/t", "10.0.0.3", "80*+"),
	)
	dial := func(service string, number uint16) []string {
		v := mustView(t, e, service)
		return []string{fmt.Sprintf("http://%s:%d", v.VIP4, number), fmt.Sprintf("http://[%s]:%d", v.VIP6, number)}
	}
	want := []SelectablePort{
		{
			Names: slices.Concat([]string{"s.default.aether.internal", "s.default.aether.internal:8080", "s.aether.internal", "s.aether.internal:8080"},
				dial("default/s", 80), dial("default/s", 8080)),
			Listed: true, Pods: []string{"note=a%5F%26b&pod=s-0", "pod=s-1&version=v2"},
		},
		{
			Names:  append(dial("default/s", 9090), "s.default.aether.internal:9090", "s.aether.internal:9090"),
			Listed: true, Pods: []string{"pod=s-1&version=v2"},
		},
		{Names: append(dial("shop/t", 80), "t.shop.aether.internal", "t.shop.aether.internal:80")},
	}
	got := e.SelectablePorts(map[model.ServiceKey]bool{serviceKey("default", "s"): true})
	for _, p := range slices.Concat(want, got) {
		slices.Sort(p.Names)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}
