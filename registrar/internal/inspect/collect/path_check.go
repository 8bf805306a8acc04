package collect

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// maxCheckedNodes and maxCheckedPods limit the sample that check tries for each of the two inbound ports.
	maxCheckedNodes = 8
	maxCheckedPods  = 32
	// pathCheckTimeout limits the connections and the queries about their failures. With the other checks, it must
	// stay below the kubectl plugin's timeout.
	pathCheckTimeout = 7 * time.Second
)

// testPaths connects to a sample of the pods on other nodes. It returns nil without a cluster.
func (c *Check) testPaths(ctx context.Context) *check.PathTest {
	if c.src.Cluster == nil {
		return nil
	}
	if c.src.Mesh.Missing() != "" {
		return &check.PathTest{Skipped: "this node's data plane is not ready"}
	}
	ctx, cancel := context.WithTimeout(ctx, pathCheckTimeout)
	defer cancel()
	sources, records := c.listPathSources(), c.src.Registry.Snapshot()
	test := samplePaths(c.src.Node, records, sources)
	namespaces := map[string]string{}
	for _, p := range sources {
		namespaces[p.Namespace+"/"+p.Name] = p.Netns
	}
	var running sync.WaitGroup
	running.Go(func() {
		connectAll(ctx, test.FromNode, nil)
		test.FromNode = c.paths.dropDeparted(test.FromNode, servesMeshName)
		c.paths.diagnoseFailures(ctx, test.FromNode)
	})
	connectAll(ctx, test.FromPods, namespaces)
	remaining := c.listPathSources()
	test.FromPods = slices.DeleteFunc(c.paths.dropDeparted(test.FromPods, servesServices), func(a netpath.Attempt) bool {
		return !slices.ContainsFunc(remaining, func(p model.Pod) bool { return p.Netns == namespaces[a.From] })
	})
	c.paths.diagnoseFailures(ctx, test.FromPods)
	running.Wait()
	return &test
}

// listPathSources returns the local pods from whose network namespaces Envoy calls Kubernetes Services.
func (c *Check) listPathSources() []model.Pod {
	classes := c.src.Cluster.Source.RuntimeClasses()
	return slices.DeleteFunc(c.src.Pods.Registered(), func(p model.Pod) bool {
		return p.Services.State != model.ServicesOn || explain.Caller{RuntimeClass: classes[p.Namespace+"/"+p.Name]}.MayBeSandboxed()
	})
}

func servesMeshName(ep model.Endpoint) bool {
	return slices.ContainsFunc(ep.Ports, func(p model.PortStatus) bool { return p.Health == model.Healthy })
}

func servesServices(ep model.Endpoint) bool {
	return ep.Metadata[model.ServicesKey] != "" && !isDraining(ep)
}

// samplePaths selects the connections from the node self, without their results.
func samplePaths(self string, records []model.Endpoint, sources []model.Pod) check.PathTest {
	isServicesTarget := func(ep model.Endpoint) bool { return len(sources) > 0 && servesServices(ep) }
	nodes := map[string]bool{}
	for _, ep := range records {
		if ep.Node != self && (servesMeshName(ep) || isServicesTarget(ep)) {
			nodes[ep.Node] = true
		}
	}
	test, selected := check.PathTest{Nodes: len(nodes)}, netpath.SelectNodes(nodes, self, maxCheckedNodes)
	for _, ep := range listRepresentatives(records, selected, servesMeshName) {
		test.FromNode = append(test.FromNode, netpath.Attempt{Pod: podName(ep), Node: ep.Node, Address: netip.AddrPortFrom(ep.Addresses[0], port.MeshInbound)})
	}
	for _, ep := range listRepresentatives(records, selected, isServicesTarget) {
		if from := chooseSource(sources, ep); from != "" {
			test.FromPods = append(test.FromPods, netpath.Attempt{From: from, Pod: podName(ep), Node: ep.Node, Address: netip.AddrPortFrom(ep.Addresses[0], port.ServicesInbound)})
		}
	}
	test.FromNode, test.FromPods = netpath.Sample(test.FromNode, maxCheckedPods), netpath.Sample(test.FromPods, maxCheckedPods)
	return test
}

// listRepresentatives returns one target for each service on each of the nodes, because replicas have the same policies.
func listRepresentatives(records []model.Endpoint, nodes []string, isTarget func(model.Endpoint) bool) map[string]model.Endpoint {
	out := map[string]model.Endpoint{}
	for _, ep := range records {
		if !slices.Contains(nodes, ep.Node) || !isTarget(ep) {
			continue
		}
		key := ep.Node + " " + ep.Service.String()
		if first, ok := out[key]; !ok || ep.PodName < first.PodName {
			out[key] = ep
		}
	}
	return out
}

// chooseSource returns a pod with an address in the target's IP family, or "". It prefers the target's namespace,
// because policies are least likely to separate its pods.
func chooseSource(sources []model.Pod, target model.Endpoint) string {
	chosen := ""
	for _, p := range sources {
		if !slices.ContainsFunc(p.Own(), func(a netip.Addr) bool { return a.Is4() == target.Addresses[0].Is4() }) {
			continue
		}
		if p.Namespace == target.Service.Namespace {
			return p.Namespace + "/" + p.Name
		}
		if chosen == "" {
			chosen = p.Namespace + "/" + p.Name
		}
	}
	return chosen
}
