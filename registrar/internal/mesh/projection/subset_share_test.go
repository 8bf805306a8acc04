package projection

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// Each namespace gets its reservation after the limit is reached, until the overdraft is used too.
func TestSubsetsAreShared(t *testing.T) {
	t.Parallel()
	cfg := testConfig()
	cfg.UnknownCap = 20
	var terms []string
	for i := range 30 {
		terms = append(terms, fmt.Sprintf("k%d=v", i))
	}
	e, namespaces := newEngine(t, cfg), 0
	addNamespace := func(subsets int) (granted int) {
		namespaces++
		pod := newReplica(fmt.Sprint("s-", namespaces), fmt.Sprint("10.0.0.", namespaces), "8080*+", strings.Join(terms, " "))
		pod.Service.Namespace = fmt.Sprint("ns", namespaces)
		pod.Identity.Namespace = pod.Service.Namespace
		upsertPods(t, e, pod)
		for _, term := range terms[:subsets] {
			if e.Resolve(fmt.Sprintf("s.ns%d.aether.internal?%s", namespaces, term)).Kind == Real {
				granted++
			}
		}
		return granted
	}
	if got := []int{addNamespace(30), addNamespace(30), addNamespace(1)}; !slices.Equal(got, []int{25, 3, 1}) {
		t.Errorf("the namespaces got %v subsets", got)
	}
	closed := []string{"s.ns1.aether.internal", "s.ns2.aether.internal"}
	if got := e.MatchedSubsets().ListClosed(); !slices.Equal(got, closed) || len(e.MatchedSubsets().ListExcesses()) != 2 || e.MatchedSubsets().IsExhausted() {
		t.Errorf("got the closed ports %v and %+v, want %v", got, e.MatchedSubsets().ListExcesses(), closed)
	}
	for range 10 {
		addNamespace(30)
	}
	if !e.MatchedSubsets().IsExhausted() || e.Subsets() != 50 {
		t.Errorf("%d subsets have a cluster, want 50", e.Subsets())
	}
	for name := range e.asked.byName {
		e.Forget(name)
	}
	if e.asked.matched.Total() != 0 || len(e.MatchedSubsets().ListClosed())+len(e.MatchedSubsets().ListExcesses()) > 0 {
		t.Errorf("after Forget, %v remain", e.asked.matched)
	}
}
