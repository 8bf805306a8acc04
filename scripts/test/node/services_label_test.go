package node

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// shopMeshName is the mesh name of the pods without annotations in a managed namespace.
const shopMeshName = "shop.shop.aether.internal"

// The label aether.io/services changes nothing for mesh names. A node pays nothing for Services until the label is set.
// Setting it leaves each of Envoy's resources as it was, and neither setting nor removing it closes a connection.
func TestServicesLabelOnManagedNamespace(t *testing.T) {
	c := startControlPlane(t)
	ownWatches := c.countWatches(t)
	c.CreateNamespace(t, shop, annotation.KeyManaged)
	c.startNode(t)
	client := c.addBuyer(t)
	server := c.addServer(t, "web-1")
	web := c.addService(t, "web", server)
	controlplane.Forward(t, web.Address(80), podAddress(server, 8080))
	awaitMeshHTTP(t, client)
	found, err := client.Lookup(t.Context(), shopMeshName)
	must(t, err)
	streams := []*heldStream{
		holdWebSocket(t, client, found.Addresses[0]+":80", shopMeshName), holdTCP(t, client, podAddress(server, 5432)),
		holdHTTP(t, client, web.Address(80)), route{client, web.Address(80), probeHTTP}.repeat(t), route{client, podAddress(server, 5432), probeTCP}.repeat(t),
	}
	if diff := cmp.Diff(ownWatches, c.countWatches(t)); diff != "" {
		t.Errorf("watches without the label (-API server alone +with the node):\n%s", diff)
	}
	if hasDestinationMap(c.node) {
		t.Error("the registrar has created the destination map without the label")
	}
	before := dumpResources(t, c.node)

	c.LabelNamespace(t, shop, annotation.KeyServices, "true")
	nodetest.AwaitCaptured(t, client, server)
	awaitIdentity(t, client, web.Address(80), true)
	if got := c.countWatches(t); got["services"] <= ownWatches["services"] || !hasDestinationMap(c.node) {
		t.Errorf("the test does not detect the watches or the map: %v", got)
	}
	streams = append(streams, holdTCP(t, client, web.Address(81)), holdTCP(t, client, podAddress(server, 5432)), holdHTTP(t, client, web.Address(80)))
	wantAlive(t, streams...)
	wantResourcesKept(t, c.node, before)
	awaitMeshHTTP(t, client)

	c.LabelNamespace(t, shop, annotation.KeyServices, "")
	awaitIdentity(t, client, web.Address(80), false)
	awaitRefused(t, client, podAddress(server, 9))
	wantAlive(t, streams...)
	wantResourcesKept(t, c.node, before)
}

// A pod that started with only the label aether.io/services gets a mesh name later, and keeps its connections.
func TestManagedLabelOnServicesNamespace(t *testing.T) {
	c := startServicesCluster(t)
	client := c.addBuyer(t)
	server := c.addServer(t, "web-1")
	nodetest.AwaitCaptured(t, client, server)
	nodetest.CountArrivals(t, server)
	web := c.addService(t, "web", server)
	awaitService(t, client, web, server)
	streams := []*heldStream{
		holdTCP(t, client, web.Address(81)), holdTCP(t, client, podAddress(server, 5432)), holdGRPC(t, client, web.Address(80)),
		route{client, web.Address(80), probeHTTP}.repeat(t), route{client, web.Address(81), probeTCP}.repeat(t),
	}
	before := dumpResources(t, c.node)

	c.LabelNamespace(t, shop, annotation.KeyManaged, "true")
	awaitMeshHTTP(t, client)
	wantAlive(t, streams...)
	maps.DeleteFunc(before, func(name, _ string) bool { return !strings.HasPrefix(name, "dynamic_listeners") })
	wantResourcesKept(t, c.node, before)
	nodetest.WantOnlyMesh(t, server)
}

// awaitMeshHTTP waits until shopMeshName reaches the default port of web-1.
func awaitMeshHTTP(t *testing.T, from *node.Pod) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		if got, err := from.Curl(t.Context(), "http://"+shopMeshName+"/"); err != nil || got.String() != "200 web-1:8080" {
			return fmt.Sprintf("%s: %s (%v)", shopMeshName, got, err)
		}
		return ""
	})
}

// awaitIdentity waits until requests arrive with the client's identity, or without it.
func awaitIdentity(t *testing.T, from *node.Pod, address string, want bool) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		echo, err := callHTTP(t.Context(), from, address)
		must(t, err)
		if (echo.XFCC != "") != want {
			return fmt.Sprintf("the server saw the identity %q", echo.XFCC)
		}
		return ""
	})
}

// countWatches returns the API server's open watches of the resources that only Services need.
func (c *cluster) countWatches(t *testing.T) map[string]int {
	t.Helper()
	page, err := c.Client.CoreV1().RESTClient().Get().AbsPath("/metrics").DoRaw(t.Context())
	must(t, err)
	series := regexp.MustCompile(`(?m)^apiserver_longrunning_requests\{.*resource="(services|endpointslices)".*verb="WATCH".*\} (\d+)$`)
	counts := map[string]int{}
	for _, match := range series.FindAllStringSubmatch(string(page), -1) {
		count, _ := strconv.Atoi(match[2]) // the expression matches only digits
		counts[match[1]] += count
	}
	return counts
}

// hasDestinationMap reports whether the BPF map of Kubernetes Services is pinned in the registrar's directory.
func hasDestinationMap(n *node.Node) bool {
	_, err := os.Stat(fmt.Sprintf("/proc/%d/root/run/portolan/bpf/destinations-v1", n.Registrar.Pid()))
	return err == nil
}

// dumpResources returns each dynamic resource in Envoy by kind and name. The text includes the version and the time of
// the last update, so it differs if Envoy was sent any other bytes, even briefly.
func dumpResources(t *testing.T, n *node.Node) map[string]string {
	t.Helper()
	text, err := n.EnvoyAdmin(t.Context(), "/config_dump?include_eds")
	must(t, err)
	var dump struct{ Configs []map[string]json.RawMessage }
	must(t, json.Unmarshal([]byte(text), &dump))
	resources := map[string]string{}
	firstName := regexp.MustCompile(`"(?:cluster_)?name": "([^"]*)"`)
	for _, config := range dump.Configs {
		for _, kind := range []string{"dynamic_listeners", "dynamic_active_clusters", "dynamic_route_configs", "dynamic_endpoint_configs"} {
			if config[kind] == nil {
				continue
			}
			var items []json.RawMessage
			must(t, json.Unmarshal(config[kind], &items))
			for _, item := range items {
				resources[kind+" "+string(firstName.FindSubmatch(item)[1])] = string(item)
			}
		}
	}
	return resources
}

// wantResourcesKept fails the test if one of these resources has changed or disappeared.
func wantResourcesKept(t *testing.T, n *node.Node, before map[string]string) {
	t.Helper()
	if len(before) == 0 {
		t.Fatal("Envoy had no resources to compare")
	}
	now := dumpResources(t, n)
	for name, want := range before {
		if diff := cmp.Diff(want, now[name]); diff != "" {
			t.Errorf("%s (-before +now):\n%s", name, diff)
		}
	}
}
