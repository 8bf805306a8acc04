package attach

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	endpointv1 "github.com/portolan-mesh/portolan/api/endpoint/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A pod's record holds its hostname and the meshes that may call it in addition to its subset keys, unless the subset
// keys fill the record.
func TestMetadataOf(t *testing.T) {
	t.Parallel()
	full := map[string]string{}
	for i := range endpointv1.MaxMetadata {
		full[fmt.Sprint("key-", i)] = "v"
	}
	version := map[string]string{"version": "v2"}
	for _, tt := range []struct {
		pod  model.Pod
		want map[string]string
	}{
		{model.Pod{Metadata: version}, version},
		{model.Pod{Hostname: "db-0"}, map[string]string{"pod": "db-0"}},
		{model.Pod{Metadata: version, Hostname: "db-0"}, map[string]string{"pod": "db-0", "version": "v2"}},
		{model.Pod{Metadata: version, ExportTo: []string{"mesh-b", "mesh-c"}}, map[string]string{"aether.io/export-to": "mesh-b,mesh-c", "version": "v2"}},
		{model.Pod{Hostname: "db-0", ExportTo: []string{"mesh-b"}}, map[string]string{"aether.io/export-to": "mesh-b", "pod": "db-0"}},
		{model.Pod{Metadata: full, Hostname: "db-0", ExportTo: []string{"mesh-b"}}, full},
	} {
		if got := metadataOf(tt.pod, ""); !maps.Equal(got, tt.want) {
			t.Errorf("%+v: got %v", tt.pod, got)
		}
	}
	if len(version) != 1 {
		t.Errorf("the pod's own keys have changed: %v", version)
	}
}

// The listening flags are the first key to be left out of a full record, so the pod keeps its name.
func TestListeningFlagsInFullRecord(t *testing.T) {
	t.Parallel()
	pod := model.Pod{Hostname: "db-0", Metadata: map[string]string{}}
	for i := range endpointv1.MaxMetadata - 1 {
		pod.Metadata[fmt.Sprint("key-", i)] = "v"
	}
	if got := metadataOf(pod, "1"); len(got) != endpointv1.MaxMetadata || got[model.HostnameKey] != "db-0" {
		t.Errorf("got %v", got)
	}
}

// A record that fills up loses its optional keys in a fixed order, and the balancing keys together.
func TestOptionalKeysInFullRecord(t *testing.T) {
	t.Parallel()
	a := &attachment{announced: true}
	a.pod.Services = model.PodServices{Marked: true, AcceptsAffinity: true}
	a.pod.Balancing = map[string]string{annotation.KeyLoadBalancing: "least-request", annotation.KeyEjectAfter: "5"}
	all := []string{model.PortModeKey, annotation.KeyLoadBalancing, annotation.KeyEjectAfter, model.AffinityKey}
	for room, want := range [][]string{nil, all[:1], {model.PortModeKey, model.AffinityKey}, all[:3], all} {
		own := map[string]string{}
		for i := range endpointv1.MaxMetadata - room {
			own[fmt.Sprint("key-", i)] = "v"
		}
		metadata := a.addOptionalKeys(own, model.PortMode15009)
		got := slices.DeleteFunc(slices.Clone(all), func(key string) bool { return metadata[key] == "" })
		if !slices.Equal(got, want) || len(own) != endpointv1.MaxMetadata-room {
			t.Errorf("room for %d keys: got %v, want %v; the pod now has %d keys", room, got, want, len(own))
		}
	}
}

// A pod with a hostname publishes its listening ports while it is not Ready, and they stay
// unhealthy. A restart keeps them until the listen table is read.
func TestListeningFlags(t *testing.T) {
	t.Parallel()
	w, o, m := setupCluster(t)
	wl := newWorkload(multiPort())
	wl.Ready, wl.Hostname = false, "payments-1"
	o.set(wl)
	mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
	expect := func(step, ports, flags string) {
		t.Helper()
		if gotPorts, gotFlags := w.describeRecord("c1-eth0"), w.listEndpoints()["c1-eth0"].Metadata[model.ListeningKey]; gotPorts != ports || gotFlags != flags {
			t.Errorf("%s: got %s with flags %q, want %s with %q", step, gotPorts, gotFlags, ports, flags)
		}
	}
	const unhealthy = "8080=unhealthy,9090=unhealthy"
	expect("nothing listens", unhealthy, "")
	w.reportPorts(keyOf("c1"), listeningOn(9090))
	expect("one port listens", unhealthy, "01")
	if st := m.Status()[0]; st.Unreachable[9090] != "" || !strings.Contains(st.Unreachable[8080], "nothing listens") || !strings.Contains(st.Withheld[9090], "not Ready") {
		t.Errorf("unreachable %v, withheld %v", st.Unreachable, st.Withheld)
	}

	_, m = restartManager(t, w, m)
	m.Observe(t.Context(), wl)
	expect("after a restart", unhealthy, "01")
	if err := m.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.reportPorts(keyOf("c1"), listeningOn(8080, 9090))
	expect("both ports listen", unhealthy, "11")
	wl.Ready = true
	m.Observe(t.Context(), wl)
	expect("Ready", "8080=healthy,9090=healthy", "")
}
