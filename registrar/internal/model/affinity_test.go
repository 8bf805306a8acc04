package model

import "testing"

// Replicas share a name, and the pods of other workloads, revisions and namespaces do not.
func TestNameReplicas(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for _, replicas := range [][]string{
		{"shop/web-7d4b9c8f6-x2x9z", "shop/web-7d4b9c8f6-24567", "shop/web-7d4b9c8f6-b2456"},
		{"shop/web-5f6d7c8b9-x2x9z"},
		{"ops/web-7d4b9c8f6-x2x9z"},
		{"shop/db-0", "shop/db-12"},
		{"shop/truncatedx2x9z", "shop/truncatedbcdfg"},
		{"shop/app-store"},
		{"shop/app-cache"},
	} {
		name := NameReplicas(replicas[0])
		if seen[name] {
			t.Errorf("%s shares %s with another workload", replicas[0], name)
		}
		seen[name] = true
		for _, pod := range replicas {
			if got := NameReplicas(pod); got != name {
				t.Errorf("%s has %s, but %s has %s", pod, got, replicas[0], name)
			}
		}
	}
	if got, want := NameReplicas("shop/db-0"), "ad9c1afe"; got != want {
		t.Errorf("got %s, but other releases use %s", got, want)
	}
}
