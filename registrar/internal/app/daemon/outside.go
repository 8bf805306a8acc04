package daemon

import (
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/bypass"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/outside"
)

// outsideConfig holds the flags for the calls that leave the mesh.
type outsideConfig struct{ Enabled, HostLabel bool }

func (c *outsideConfig) addFlags(f *pflag.FlagSet) {
	f.BoolVar(&c.Enabled, "outside-calls", true, "count the connections that leave the mesh, and name them by the pods' DNS lookups")
	f.BoolVar(&c.HostLabel, "outside-host-label", false, "add the label host to the metrics of those connections; anyone who reaches --metrics-address can then read the hostnames")
}

// newOutsideTracker returns the tracker of the calls that leave the mesh, and adds it to d.shares.
func newOutsideTracker(d *daemon) *outside.Tracker {
	lookup := d.publisher.Kube().LookupAddress
	t := outside.New(outside.Config{
		Enabled: d.cfg.Outside.Enabled, HostLabel: d.cfg.Outside.HostLabel, ReadInterval: time.Minute,
		Node: d.cfg.Mesh.Node, Log: d.componentLogger("outside"), RuleCache: d.capture.Cache,
		FindService: func(ip netip.Addr) (model.ServiceKey, bool) {
			if view, ok := lookup(ip); ok && view.Service != nil {
				return view.Service.Key, true
			}
			return model.ServiceKey{}, false
		},
		FindExternalName: func(key model.ServiceKey) string {
			view, _ := d.publisher.Kube().Service(key)
			return view.ExternalName
		},
		IsCarried: func(pod model.Pod, to netip.AddrPort) bool {
			isVIP := slices.ContainsFunc(d.capture.VIPRanges, func(r netip.Prefix) bool { return r.Contains(to.Addr()) })
			return isVIP && !pod.Unnamed || bypass.Finder{LookupAddress: lookup}.IsCarried(pod, to)
		},
	})
	d.shares = append(d.shares, t.ListExcesses)
	return t
}

// listNameservers returns where pods send their queries by default, with and without mesh DNS.
func (n meshNames) listNameservers() []netip.AddrPort {
	replaced, _ := chooseResolvers(nil, n.replaced) // only a flag can be invalid
	return slices.Concat(n.upstreams, replaced)
}

// handleOutside adds the nameservers and the pods that wait to join the mesh to the report, because the tracker does not know them.
func (d *daemon) handleOutside(w http.ResponseWriter, r *http.Request) {
	namespace := r.FormValue("namespace")
	report := d.outside.Report(outside.Query{Namespace: namespace, SkipOpen: r.FormValue("open") == "false"})
	if report.Coverage != nil {
		report.Coverage.Nameservers = d.names.listNameservers()
	}
	for service, problems := range d.pods.ExplainWaiting() {
		for _, problem := range problems {
			if namespace == "" || service.Namespace == namespace {
				report.Problems = append(report.Problems, service.Namespace+"/"+service.Name+": "+problem)
			}
		}
	}
	slices.Sort(report.Problems)
	process.WriteJSON(w, report)
}
