package settings

import (
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
)

var (
	before = Fixed{Domain: "a.example", TrustDomain: "a.example", VIP4: "198.18.0.0/16", VIP6: "fd00:a::/64"}
	after  = Fixed{Domain: "b.example", TrustDomain: "b.example", VIP4: "198.19.0.0/16", VIP6: "fd00:b::/64"}
)

// A value is refused only if a record has another value and none has this one. The refusal names both values once.
func TestDecide(t *testing.T) {
	t.Parallel()
	all := []string{`"198.18.0.0/16" to "198.19.0.0/16"`, `"fd00:a::/64" to "fd00:b::/64"`, `"a.example" to "b.example"`, "allowDisruptiveChange=true"}
	for _, tc := range []struct {
		name                        string
		wanted, node, cluster, want Fixed
		refusal                     []string
	}{
		{name: "first installation", wanted: after, want: after},
		{name: "running node", wanted: after, node: before, want: before, refusal: all},
		{name: "new node", wanted: after, cluster: before, want: before, refusal: all},
		{name: "node that missed a deliberate change", wanted: after, node: before, cluster: after, want: after},
		{name: "node with its own flags", wanted: after, node: after, cluster: before, want: after},
		{
			name: "only the trust domain", wanted: Fixed{TrustDomain: "b.example"}, cluster: before, want: Fixed{TrustDomain: "a.example"},
			refusal: []string{`the trust domain (--trust-domain) from "a.example" to "b.example"`},
		},
	} {
		got := decide(tc.wanted, tc.node, tc.cluster)
		if got.InForce != tc.want || got.Refusal.IsZero() != (tc.refusal == nil) {
			t.Errorf("%s: got %+v, want %+v", tc.name, got, tc.want)
		}
		for _, part := range tc.refusal {
			if strings.Count(got.Refusal.String(), part) != 1 {
				t.Errorf("%s: want %s once in: %s", tc.name, part, got.Refusal)
			}
		}
	}
}

// A node remembers the settings in force across restarts, and holds on to them while it has pods.
func TestDecideOnNode(t *testing.T) {
	t.Parallel()
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	db, _, err := state.Open(filepath.Join(t.TempDir(), state.FileName), log)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for _, start := range []struct {
		name           string
		wanted, want   Fixed
		hasPods, allow bool
	}{
		{name: "state of an earlier release", wanted: before, want: before, hasPods: true},
		{name: "change", wanted: after, want: before, hasPods: true},
		{name: "restart with the change", wanted: after, want: before, hasPods: true},
		{name: "deliberate change", wanted: after, want: after, hasPods: true, allow: true},
		{name: "change back", wanted: before, want: after, hasPods: true},
		{name: "no pods", wanted: before, want: before},
	} {
		if got := (Guard{Allow: start.allow, Log: log}).DecideOnNode(t.Context(), start.wanted, db, start.hasPods); got.InForce != start.want {
			t.Fatalf("%s: got %+v, want %+v", start.name, got, start.want)
		}
	}
}

// A new node retries a failed read of the cluster's record. If it cannot read the record, it compares again at its next start.
func TestUnreadableClusterRecord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := slog.New(slog.NewTextHandler(t.Output(), nil))
		db, _, err := state.Open(filepath.Join(t.TempDir(), state.FileName), log)
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		client := fake.NewClientset(&corev1.ConfigMap{
			Namespace: "mesh", Name: "portolan-roots", Data: map[string]string{"vipRange": before.VIP4},
		})
		failures := 2*readAttempts - 1
		client.PrependReactor("get", "configmaps", func(clienttesting.Action) (bool, runtime.Object, error) {
			failures--
			return failures >= 0, nil, errors.New("connection refused")
		})
		for start, want := range []string{after.VIP4, before.VIP4} {
			if got := (Guard{Client: client, Namespace: "mesh", Log: log}).DecideOnNode(t.Context(), after, db, false); got.InForce.VIP4 != want {
				t.Errorf("start %d: got %s, want %s", start, got.InForce.VIP4, want)
			}
		}
	})
}

// Another spelling of a range is not a change.
func TestRangeSpelling(t *testing.T) {
	t.Parallel()
	if got := FromFlags(flags.Mesh{VIP6: "FD00:A:0::/64"}).VIP6; got != before.VIP6 {
		t.Errorf("got %s, want %s", got, before.VIP6)
	}
}
