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
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

const (
	changedListeners = "scripts/test/upgrade/testdata/changed-listeners.txt"
	// announcement is how the release notes say that the listeners change.
	announcement = "Long-lived connections close once"
)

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

// Envoy closes the connections of a listener that changes. Each field that an upgrade from the latest release changes must
// therefore be in changedListeners, and the release notes must announce the result. The test omits only the listener for
// mirrored requests, which has no connection from an application.
func TestListenersOfLatestRelease(t *testing.T) {
	latest := repo.LatestRelease()
	changes := map[string]bool{}
	for servicesPort, kinds := range map[string][]string{"target": {"services-marked", "relay|http", "relay|tcp"}, "15009": {"services-in"}} {
		t.Run(servicesPort, func(t *testing.T) {
			c := startAllListeners(t, latest, servicesPort, kinds)
			before := c.dumpListeners(t)
			c.replaceRegistrar(t, today)
			addChanges(changes, before, c.dumpListeners(t))
			// If Envoy is upgraded first, the new registrar changes the old listeners to this form.
			must(t, c.Envoy.Stop(t.Context()))
			must(t, c.StartEnvoy(t.Context()))
			must(t, c.WaitReady(t.Context()))
			addChanges(changes, before, c.dumpListeners(t))
		})
	}
	var listed []string
	for line := range strings.Lines(readFile(t, repo.Path(changedListeners))) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			listed = append(listed, line)
		}
	}
	version := findVersion(t, latest)
	if missing := slices.DeleteFunc(slices.Sorted(maps.Keys(changes)), func(line string) bool { return slices.Contains(listed, line) }); len(missing) > 0 {
		t.Errorf("the listeners differ from %s, so an upgrade closes their connections. If that is intended, add these lines to %s:\n%s",
			version, changedListeners, strings.Join(missing, "\n"))
	}
	if stale := slices.DeleteFunc(listed, func(line string) bool { return changes[line] }); len(stale) > 0 {
		t.Errorf("these fields do not differ from %s. Remove their lines from %s:\n%s", version, changedListeners, strings.Join(stale, "\n"))
	}
	const heading = "## Disruptions"
	intro, notes, _ := strings.Cut(readFile(t, repo.Path("docs/releases/unreleased.md")), heading+"\n")
	if want := "changes since " + version; !strings.Contains(intro, want) {
		t.Errorf("docs/releases/unreleased.md does not begin with the %q. Move the notes of the latest release to their own page", want)
	}
	if notes, _, _ = strings.Cut(notes, "\n## "); len(changes) > 0 && !strings.Contains(notes, announcement) {
		t.Errorf("the listeners differ from %s. In docs/releases/unreleased.md, write %q under %q", version, announcement, heading)
	}
}

// addChanges adds a line of changedListeners for each difference between two results of dumpListeners.
func addChanges(changes map[string]bool, before, after map[string]any) {
	for name, listener := range before {
		for _, field := range listDifferences(listener, after[name], "removed") {
			changes[classifyListener(name)+" "+field] = true
		}
	}
}

// startAllListeners starts a node of a release, with a pod for each shape of listener. kindsOfPort are the
// kinds of listeners that depend on the value of services.port.
func startAllListeners(t *testing.T, release, servicesPort string, kindsOfPort []string) *cluster {
	t.Helper()
	c, config := linkPrograms(t, release), filepath.Join(createCA(t), "federation.yaml")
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
	page, err := c.EnvoyAdmin(t.Context(), "/config_dump?resource=dynamic_listeners")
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
		case strings.Contains(l.Name, last.ContainerID):
		case l.Warming.Listener != nil:
			listeners[l.Name] = l.Warming.Listener
		case l.Active.Listener != nil:
			listeners[l.Name] = l.Active.Listener
		}
	}
	return listeners
}

// listDifferences names the differences between two JSON values that are in a field. Each name is a field of the
// innermost message that has a type URL, such as "TcpProxy.idle_timeout", so that one change in the code needs few names.
func listDifferences(before, after any, field string) (fields []string) {
	oldList, _ := before.([]any)
	newList, _ := after.([]any)
	oldObject, _ := before.(map[string]any)
	newObject, _ := after.(map[string]any)
	switch {
	case reflect.DeepEqual(before, after):
	case oldList != nil && len(oldList) == len(newList):
		for i := range oldList {
			fields = append(fields, listDifferences(oldList[i], newList[i], field)...)
		}
	case oldObject != nil && newObject != nil && oldObject["@type"] == newObject["@type"]:
		all := maps.Clone(oldObject)
		maps.Copy(all, newObject)
		for key := range all {
			if url, ok := oldObject["@type"].(string); ok {
				field = url[strings.LastIndex(url, ".")+1:] + "." + key
			}
			fields = append(fields, listDifferences(oldObject[key], newObject[key], field)...)
		}
	default:
		return []string{field}
	}
	return fields
}

// findVersion returns the version under which docs/operate/upgrade.md lists a release's commit.
func findVersion(t *testing.T, release string) string {
	t.Helper()
	commit := readFile(t, repo.Path("testdata/"+release+"/commit"))[:7]
	row := regexp.MustCompile(`\| (v[\d.]+) \| ` + commit).FindStringSubmatch(readFile(t, repo.Path("docs/operate/upgrade.md")))
	if row == nil {
		t.Fatalf("the table in docs/operate/upgrade.md has no release with the commit %s", commit)
	}
	return row[1]
}
