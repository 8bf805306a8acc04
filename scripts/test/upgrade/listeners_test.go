package upgrade

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
)

// otherRelease is the build with the changes of testdata/listeners.txt.
const otherRelease = "listeners"

// exportingPeers makes a node open each kind of ingress listener.
const exportingPeers = `ingress: [203.0.113.20:15443]
peers:
- name: other
  trustDomain: other.example
  roots: tls.crt
  exports: [{service: exported.shop}]
- name: legacy
  trustDomain: legacy.example
  roots: tls.crt
  callers: [198.51.100.0/24]
  exports:
  - {service: exported.shop, ports: [8080], cleartext: true}
  - {service: exported.shop, ports: [5432], cleartext: true, cleartextPort: 15432}
`

// An upgrade and a rollback change no listener of a running Envoy, and remove no cluster that one names. A listener whose
// inputs have changed in between is replaced. The test omits only the listener for mirrored requests.
func TestListenersOverRelease(t *testing.T) {
	for _, tt := range []struct {
		from, to, servicesPort string
		kinds                  []string
	}{
		{today, otherRelease, "target", []string{"services-marked", "relay|http", "relay|tcp"}},
		{otherRelease, today, "15009", []string{"services-in"}},
	} {
		t.Run(tt.servicesPort, func(t *testing.T) {
			config := filepath.Join(createCA(t), "federation.yaml")
			c := startAllListeners(t, tt.from, config, tt.servicesPort, tt.kinds)
			before := c.dumpListeners(t)
			clusters := c.listNamedClusters(t, before)
			c.replaceRegistrar(t, tt.to)
			c.checkChangedListeners(t, before)
			if after := c.listNamedClusters(t, before); len(after) == 0 || !slices.Equal(after, clusters) {
				t.Errorf("Envoy had the clusters %q, and now has %q", clusters, after)
			}

			must(t, c.Registrar.Stop(t.Context()))
			writeFile(t, config, strings.Replace(exportingPeers, "198.51.100.0/24", "198.51.100.0/25", 1))
			must(t, c.StartRegistrar(t.Context()))
			must(t, c.WaitReady(t.Context()))
			c.checkChangedListeners(t, before, "ingress|15432", "ingress|15480")
		})
	}
}

// checkChangedListeners fails unless exactly these listeners differ from an earlier result of dumpListeners.
func (c *cluster) checkChangedListeners(t *testing.T, before map[string]any, want ...string) {
	t.Helper()
	if got := listChangedListeners(before, c.dumpListeners(t)); !slices.Equal(got, want) {
		t.Errorf("the listeners %q have changed, want %q", got, want)
	}
}

// listChangedListeners compares two results of dumpListeners, and returns sorted names.
func listChangedListeners(before, after map[string]any) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(before)), func(name string) bool { return reflect.DeepEqual(before[name], after[name]) })
}

// listNamedClusters returns those of Envoy's clusters that a result of dumpListeners names, sorted.
func (c *cluster) listNamedClusters(t *testing.T, listeners map[string]any) (names []string) {
	t.Helper()
	text, err := json.Marshal(listeners)
	must(t, err)
	page, err := c.EnvoyAdmin(t.Context(), "/clusters")
	must(t, err)
	for line := range strings.Lines(page) {
		if name, _, ok := strings.Cut(line, "::added_via_api::"); ok && strings.Contains(string(text), `"`+name+`"`) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// startAllListeners starts a node of a release, with a pod for each shape of listener. It writes the file config.
// kindsOfPort are the kinds of listeners that depend on the value of services.port.
func startAllListeners(t *testing.T, release, config, servicesPort string, kindsOfPort []string) *cluster {
	t.Helper()
	c := linkPrograms(t, release)
	writeFile(t, config, exportingPeers)
	c.Node = nodetest.Start(t, node.Options{Bin: c.bin, RegistrarFlags: []string{"--services-port=" + servicesPort, "--federation=" + config}})
	for name, annotations := range map[string]map[string]string{
		"exported": {},
		"single":   {annotation.KeyPorts: "8080"},
		"client":   {annotation.KeyPorts: "none", annotation.KeyHostRouting: "destination", annotation.KeyMaxConnections: "100"},
		"guarded":  {annotation.KeyAllow: "*=ns/shop/sa/client; 8080=mesh; 8080 /admin=none"},
	} {
		annotations[annotation.KeyServices] = "true"
		nodetest.AddPod(t, c.Node, newServingPod(shop, name, annotations))
	}
	nodetest.Eventually(t, waitTimeout, func() string {
		var kinds []string
		for name := range c.dumpListeners(t) {
			kinds = append(kinds, classifyListener(name))
		}
		want := append([]string{
			"in", "ingress|15432", "ingress|15480", "ingress|exports", "out-http", "out-tcp", "services-http", "services-pod", "services-tcp",
		}, kindsOfPort...)
		if missing := slices.DeleteFunc(want, func(kind string) bool { return slices.Contains(kinds, kind) }); len(missing) > 0 {
			return fmt.Sprintf("Envoy lacks the listeners %q\n%s", missing, nodetest.ListProblems(t, c.Node))
		}
		return ""
	})
	return c
}

// classifyListener returns a listener's name without the ID of its pod.
func classifyListener(name string) string {
	return regexp.MustCompile(`\|\w+-eth0$`).ReplaceAllString(name, "")
}

// dumpListeners returns the newest version of each of Envoy's listeners as decoded JSON, by name.
func (c *cluster) dumpListeners(t *testing.T) map[string]any {
	t.Helper()
	// ADD returns when Envoy has acknowledged this pod's listeners, and therefore all earlier listeners too.
	last := nodetest.AddPod(t, c.Node, node.PodSpec{Name: "last", Annotations: map[string]string{annotation.KeyPorts: "none"}})
	must(t, last.Delete(t.Context()))
	page, err := node.QueryEnvoy(t.Context(), c.AdminPath(c.Envoy), "/config_dump?resource=dynamic_listeners")
	must(t, err)
	var dump struct {
		Configs []struct {
			Name    string
			Active  struct{ Listener any } `json:"active_state"`
			Warming struct{ Listener any } `json:"warming_state"`
			Error   any                    `json:"error_state"`
		}
	}
	must(t, json.Unmarshal([]byte(page), &dump))
	listeners := map[string]any{}
	for _, l := range dump.Configs {
		switch {
		case l.Error != nil:
			t.Fatalf("Envoy has rejected the listener %s: %v", l.Name, l.Error)
		case strings.Contains(l.Name, last.ContainerID), l.Name == "series": // the latter has no connections
		case l.Warming.Listener != nil:
			listeners[l.Name] = l.Warming.Listener
		case l.Active.Listener != nil:
			listeners[l.Name] = l.Active.Listener
		}
	}
	return listeners
}
