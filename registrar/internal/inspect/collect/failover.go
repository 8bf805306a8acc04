package collect

import (
	"context"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// convertFailover returns nil for a port without a failover. Like Envoy, it prefers the ingresses in the family of the ClusterIP.
func convertFailover(v services.View, p services.PortView, clusterIP netip.Addr) *status.Failover {
	f := p.Failover
	if f == nil {
		return nil
	}
	return &status.Failover{
		Peer: f.Peer, Service: f.Service.String(), Active: f.Active, IsImport: !v.HasSelector, Obstacle: status.Obstacle(f.Obstacle),
		Ingress: preferFamily(f.Port.Endpoints, clusterIP),
	}
}

// selectInvalid returns the problems of a Service's failover, or all its other problems.
func selectInvalid(v services.View, isFailover bool) []model.Problem {
	ofFailover := setting.ReviewFailover(setting.Namespace{Services: []model.KubeService{v.Object}})
	return slices.DeleteFunc(setting.ReviewService(v.Object), func(p model.Problem) bool { return slices.Contains(ofFailover, p) != isFailover })
}

func preferFamily(addresses []netip.AddrPort, like netip.Addr) []netip.AddrPort {
	if same := slices.DeleteFunc(slices.Clone(addresses), func(a netip.AddrPort) bool { return a.Addr().Is4() != like.Is4() }); len(same) > 0 {
		return same
	}
	return addresses
}

// selectUnlabeled returns the Services whose namespace is not labeled. The status omits them.
func selectUnlabeled(views []services.View) (keys []model.ServiceKey) {
	for _, v := range views {
		if !v.Labeled {
			keys = append(keys, v.Key)
		}
	}
	return keys
}

// testIngresses connects to the ingresses of the usable failovers, from one pod of each workload that has called such a
// port recently, or that has an egress policy.
func (c *Check) testIngresses(ctx context.Context, all []status.KubeService, recent []traffic.Recent) []check.IngressTest {
	if c.src.Cluster == nil || c.src.Mesh.Missing() != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pathCheckTimeout)
	defer cancel()
	sources := c.listPathSources()
	planned := c.planIngressTests(all, recent, sources)
	attempts := make([]netpath.Attempt, len(planned))
	for i, test := range planned {
		attempts[i] = test.Attempt
	}
	var out []check.IngressTest
	for _, a := range c.runAttempts(ctx, attempts, sources, servesServices) {
		test := planned[slices.IndexFunc(planned, func(p check.IngressTest) bool { return p.From == a.From && p.Address == a.Address })]
		test.Attempt = a
		out = append(out, test)
	}
	return out
}

// planIngressTests returns a limited number of tests without their results. The known callers come first.
func (c *Check) planIngressTests(all []status.KubeService, recent []traffic.Recent, sources []model.Pod) []check.IngressTest {
	var callers, others []check.IngressTest
	seen := map[[2]string]bool{}
	for _, s := range all {
		for _, p := range s.Ports {
			if !p.Failover.IsUsable() {
				continue
			}
			for _, pod := range sources {
				w, _ := c.src.Cluster.findWorkload(pod)
				test := check.IngressTest{Policy: w.Isolation.Egress}
				if slices.ContainsFunc(recent, func(r traffic.Recent) bool { return r.Service == s.Service && isCallerOf(pod, r.Flow) }) {
					test.Called = s.Service
				}
				for _, test.Attempt = range netpath.ListIngressAttempts(pod.Namespace+"/"+pod.Name, p.Failover) {
					key := [2]string{pod.Namespace + "/" + pod.ReportedName() + " " + test.Policy, test.Address.String()}
					switch wasCaller, isPlanned := seen[key]; {
					case test.Called != "" && !wasCaller:
						callers, seen[key] = append(callers, test), true
					case test.Policy != "" && !isPlanned:
						others, seen[key] = append(others, test), false
					}
				}
			}
		}
	}
	tests := append(callers, slices.DeleteFunc(others, func(o check.IngressTest) bool {
		return slices.ContainsFunc(callers, func(c check.IngressTest) bool { return c.Attempt == o.Attempt })
	})...)
	return tests[:min(len(tests), maxCheckedPods)]
}

func isCallerOf(p model.Pod, flow traffic.Flow) bool {
	return slices.ContainsFunc(p.ListCountedNames(), func(name string) bool { return flow.Caller == p.Namespace+"/"+name })
}

// diagnoseEgress returns the policies that may keep a local pod from reaching an address outside the cluster.
func (p pathDiagnoser) diagnoseEgress(pod string) *netpath.Diagnosis {
	d := &netpath.Diagnosis{}
	workloads, _ := p.cluster.Source.Pods()
	if i := slices.IndexFunc(workloads, func(w model.Workload) bool { return w.Ref() == pod }); i >= 0 {
		if name := workloads[i].Isolation.Egress; name != "" {
			d.Egress.Limiting = []string{name}
		}
		if name := workloads[i].Isolation.Plugin; name != "" {
			d.Plugins = []string{name}
		}
	}
	return d
}

// listExportedPods returns this node's pods that peers can call only with an entry in the access rule.
func (c *Check) listExportedPods() (out []check.ExportedPod) {
	if c.src.Cluster == nil {
		return nil
	}
	for _, pod := range c.src.Pods.Pods() {
		exports := slices.DeleteFunc(c.src.Mesh.ListExports(pod.Key), func(e model.PodExport) bool { return !e.NeedsEntry })
		if len(exports) > 0 && !pod.Access.Unknown {
			w, _ := c.src.Cluster.findWorkload(pod)
			out = append(out, check.ExportedPod{
				Workload: pod.Namespace + "/" + pod.ReportedName(), Exports: exports, Rule: pod.Access.Rule,
				Source: c.src.findRuleSource(pod), Policy: w.Isolation.Ingress,
			})
		}
	}
	return out
}
