package podnet

import (
	"errors"
	"net/netip"
	"os"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/rulecache"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// idleRig is a rig with all rules that a sweep repairs.
type idleRig struct {
	*rig
	tcp    model.TCPCapture
	marker capture.Marker
	filter inbound.Filter
}

func newIdleRig(t *testing.T) *idleRig {
	t.Helper()
	base, _ := newPortsRig(t)
	r := &idleRig{rig: base, tcp: model.TCPCapture{Mapped: true}, marker: capture.Marker{Accepted: base.pod.Addresses}, filter: inbound.Filter{Token: 1}}
	r.pod.Services.State, r.capture.Cache = model.ServicesOn, &rulecache.Cache{}
	t.Cleanup(func() { r.capture.Cache.StartSweep(nil) })
	r.expectRepair("the start", inbound.PodTable, capture.MarkerTable, capture.Table)
	return r
}

// sweep returns the tables that it has repaired.
func (r *idleRig) sweep() (repaired []string) {
	r.t.Helper()
	r.capture.Cache.StartSweep([]string{r.pod.Netns})
	record := func(table string, ensure func() (bool, error)) {
		if changed, err := ensure(); err != nil {
			r.t.Fatal(err)
		} else if changed {
			repaired = append(repaired, table)
		}
	}
	record(inbound.PodTable, func() (bool, error) { return Filters{Cache: r.capture.Cache}.EnsureFilter(r.pod, r.filter) })
	record(capture.MarkerTable, func() (bool, error) { return r.capture.EnsureMarker(r.pod, r.marker) })
	record(capture.Table, func() (bool, error) { return r.capture.Ensure(r.pod, r.tcp) })
	return repaired
}

// isSkipped reports whether the next sweep would read none of the tables.
func (r *idleRig) isSkipped() bool {
	isRead := func(table string, want any) bool {
		called, _ := r.capture.Cache.Ensure(r.pod.Netns, table, want, func() (bool, error) { return true, nil })
		return called
	}
	return !isRead(inbound.PodTable, r.filter) && !isRead(capture.MarkerTable, r.marker) &&
		!isRead(capture.Table, describeCapture(r.capture.BuildConfig(r.pod, r.tcp), r.tcp))
}

// expectRepair checks that one sweep repairs the tables, and then sweeps until the pod is skipped.
func (r *idleRig) expectRepair(after string, tables ...string) {
	r.t.Helper()
	if got := r.sweep(); !slices.Equal(got, tables) {
		r.t.Fatalf("the sweep after %q repaired %q, want %q", after, got, tables)
	}
	// The kernel itself changes addresses and routes for a moment after an interface comes up.
	wait.Until(r.t, "the pod is skipped", func() bool {
		if got := r.sweep(); got != nil {
			r.t.Fatalf("a later sweep after %q repaired %q", after, got)
		}
		return r.isSkipped()
	})
}

// The first sweep after any damage repairs it, although the sweeps before have skipped the pod.
func TestIdlePodIsRepairedInOneSweep(t *testing.T) {
	t.Parallel()
	r := newIdleRig(t)
	for _, tt := range []struct {
		damage string
		tables []string
	}{
		{"nft flush ruleset", []string{inbound.PodTable, capture.MarkerTable, capture.Table}},
		{"nft flush table inet portolan_inbound", []string{inbound.PodTable}},
		{"nft flush table inet portolan_marker", []string{capture.MarkerTable}},
		{"nft flush table inet portolan", []string{capture.Table}},
		{"nft 'add table inet portolan_marker { flags dormant; }'", []string{capture.MarkerTable}},
		{"nft 'add table inet portolan { flags dormant; }'", []string{capture.Table}},
		{"nft add element inet portolan tcp_ports4 { 198.18.0.10 . 80 }", []string{capture.Table}},
		{"nft add element inet portolan tcp_ports6 { fd70:6f72:746f::10 . 80 }", []string{capture.Table}},
		{"ip route del 198.18.0.0/15", []string{capture.Table}},
		{"ip -6 route del fd70:6f72:746f::/64", []string{capture.Table}},
		{"ip route flush table 28783", []string{capture.Table}},
		{"ip rule del pref 112", []string{capture.Table}},
		{"ip -6 rule del pref 112", []string{capture.Table}},
		// The kernel deletes the IPv4 routes without a notification.
		{"ip address del 10.0.0.2/24 dev eth0; ip address add 10.0.0.2/24 dev eth0", []string{capture.Table}},
	} {
		r.netns.Exec(t, "sh", "-ec", tt.damage)
		r.expectRepair(tt.damage, tt.tables...)
		r.expectPorts()
	}
}

func TestIdlePodGetsNewRules(t *testing.T) {
	t.Parallel()
	r := newIdleRig(t)
	r.filter.Token++
	r.expectRepair("a new token", inbound.PodTable)
	r.marker.Retired = r.pod.Addresses
	r.expectRepair("a retired port", capture.MarkerTable)
	r.pod.ExcludePorts = []uint16{25}
	r.expectRepair("an excluded port", capture.Table)
	if err := os.Remove(r.capture.Destinations.Programs() + capture.ProgramObserve); err != nil {
		t.Fatal(err)
	}
	r.expectRepair("the loss of an optional program", capture.Table)
	r.tcp = model.TCPCapture{Ports: []model.TCPPort{{AddrPort: netip.MustParseAddrPort("198.18.0.10:5432")}}}
	r.expectRepair("the loss of the port map", capture.Table)
}

// The node's tokens are skipped and repaired like a pod's rules.
func TestIdleTokensAreRepaired(t *testing.T) {
	t.Parallel()
	node, filters := netnstest.New(t), Filters{Cache: &rulecache.Cache{}}
	t.Cleanup(func() { filters.Cache.StartSweep(nil) })
	tokens := inbound.Tokens{netip.MustParseAddr("10.0.0.2"): 1}
	expectRepair := func(after string) {
		node.Do(t, func() error {
			for i, want := range []bool{true, false, false} {
				filters.Cache.StartSweep([]string{rulecache.Node})
				if changed, err := filters.EnsureTokens(tokens); err != nil || changed != want {
					t.Errorf("sweep %d after %s: %v, %v, want %v", i+1, after, changed, err, want)
				}
			}
			_, err := filters.Cache.Ensure(rulecache.Node, inbound.NodeTable, tokens, func() (bool, error) {
				return false, errors.New("the unchanged tokens were read")
			})
			return err
		})
	}
	expectRepair("the start")
	node.Exec(t, "nft", "flush ruleset")
	expectRepair("a flush")
	tokens[netip.MustParseAddr("10.0.0.3")] = 2
	expectRepair("a new token in the same map")
}

// Sweeps that leave the sets unread do not vouch for them.
func TestSkippedSetsAreReadInTheirTurn(t *testing.T) {
	t.Parallel()
	r := newIdleRig(t)
	r.netns.Exec(t, "nft", "add element inet portolan tcp_ports4 { 198.18.0.10 . 80 }")
	r.tcp.SkipSets = true
	r.expectRepair("damage to an unread set")
	r.tcp.SkipSets = false
	r.expectRepair("the pod's turn", capture.Table)
}

// A pod's full set of rules is small enough for a digest, so the mesh DNS causes no verification.
func TestDNSRefreshKeepsPodIdle(t *testing.T) {
	t.Parallel()
	r := newIdleRig(t)
	alive, err := capture.OpenAlive(r.pod.Netns)
	if err != nil {
		t.Fatal(err)
	}
	defer alive.Close()
	if _, err := inbound.EnsureOutside(r.pod.Netns); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, "the pod is skipped after a refresh", func() bool {
		r.sweep()
		if err := alive.Refresh(); err != nil {
			t.Fatal(err)
		}
		return r.isSkipped()
	})
}
