package console

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// view is an immutable snapshot of what the pages show.
type view struct {
	// nodes is sorted by name.
	nodes []reading.Reading
	// problem is the reason why the view is stale, if any.
	problem string
	// measured is false until a node has been read twice, which rates need.
	measured bool
	// isSilent is set if no node has responded in the last round.
	isSilent bool
	// incomplete is set if the rates lack a node, whose pods may call any port.
	incomplete bool
	// time is when the last round of readings finished. The next one should have finished within lifetime.
	time     time.Time
	lifetime time.Duration
	// services holds the services by key, and byName also by hostname and address.
	services, byName map[string]*serviceView
	sortedServices   []*serviceView
	edges            map[edgeKey]*edge
	sortedEdges      []*edge
	// attention starts with the most urgent rows.
	attention []attention
	// splits holds the backends of routes, under the keys of both the parent and the backend.
	splits map[string][]split
	names  *reading.Names
	// fronts holds the service that shares its card and its page with a workload of another name, by the workload's name.
	fronts map[string]string
	// accounts holds the namespace/ServiceAccount of unreachable pods, by address. Envoy learns it only from a pod that responds.
	accounts map[string]string
	// podProblems holds the pods' problems, by namespace/name.
	podProblems map[string][]string
	pods        *reading.PodStats
	// refused starts with the most frequent refusals.
	refused []refusalView
	// plaintext starts with the ports that admitted the most connections from outside the mesh.
	plaintext []status.PlaintextCount
}

// serviceView is a service with its calls.
type serviceView struct {
	reading.Service
	// workload is the name of the service's pods, if view.fronts has it.
	workload string
	Ports    []*portView
	byPort   map[string]*portView
	pairs    []portpair.Pair
	// Callers are the incoming calls, and Calls are the outgoing calls of the service's pods.
	Callers, Calls []*edge
	Refused        []refusalView
	// Requests starts with the failing routes.
	Requests []*routeView
	// Marking is the advice for the namespace, if one of the ports carries HTTP as raw TCP.
	Marking *status.Marking
	// Plaintext counts the connections from outside the mesh to the service's pods.
	Plaintext []status.PlaintextCount
}

// portView is a port of a service with the sum of its calls. Plaintext is set if any of them is in plaintext now.
type portView struct {
	traffic.Stats
	// Numbers is Port with its target port, as in 80→8080.
	Numbers string
	Default bool
	// Pods counts the pods that advertise the port, and Ready counts the pods that get requests.
	Pods, Ready int
	Callers     int
	// Unlisted is set if the port is known only from its calls, as with calls to a pod's address.
	Unlisted bool
	// ByAddress is set if the port is Unlisted, and is called at the IPs of the service's pods. Headless is as in reading.Port.
	ByAddress, Headless bool
	// Routed and Imported are as in reading.Port, and FailedOverTo is its Peer.
	Routed, Imported bool
	FailedOverTo     string
	// CarriesHTTP is set if the port is in serviceView.Marking.
	CarriesHTTP bool
	// IsSlow is set if the port is much slower than its baseline.
	IsSlow bool
	// RefusedRate sums edge.RefusedRate.
	RefusedRate float64
	// MayCall has the distinct lists of callers that the pods admit.
	MayCall []callersView
	// PodSettings has the distinct settings that the pods apply, such as rate limits.
	PodSettings setting.Rows
	// faults are the pods' active faults. baselines.markSlow restores those that have ended while the latencies still show them.
	faults []podFault
	// isSymptom is set if another port probably causes the application's errors, and its row is more than a note.
	isSymptom bool
}

// Readiness returns the style for the port's count of ready pods.
func (p *portView) Readiness() string {
	switch {
	case p.Unlisted || p.Imported || p.Routed && p.Ready == 0 || p.Ready > 0 && p.Ready == p.Pods:
		return ""
	case p.Ready == 0 && p.FailedOverTo == "" && !p.Headless:
		return "failing"
	}
	return "warning"
}

// IsIdle reports whether the port is known to have neither calls nor a problem. Routed calls count under their backends.
func (p *portView) IsIdle() bool {
	return p.Measured && p.Rate()+p.RefusedRate == 0 && p.Open == 0 && !p.Routed && !p.Plaintext && p.Readiness() == ""
}

// buildView returns a snapshot for the pages.
func buildView(m *reading.Mesh) *view {
	v := &view{
		services: map[string]*serviceView{}, byName: map[string]*serviceView{}, edges: map[edgeKey]*edge{},
		accounts: map[string]string{}, podProblems: map[string][]string{}, measured: m.History.Measured(), time: time.Now(),
		names: m.IndexNames(), fronts: map[string]string{}, lifetime: staleAfter,
	}
	v.isSilent = m.Responses == 0
	if m.Err != nil {
		v.problem = m.Err.Error()
	}
	v.nodes = slices.SortedFunc(slices.Values(m.Nodes), func(a, b reading.Reading) int { return cmp.Compare(a.Node, b.Node) })
	for _, r := range v.nodes {
		v.incomplete = v.incomplete || !m.History.IsNodeMeasured(r.Node)
		maps.Copy(v.podProblems, r.PodProblems)
		for _, u := range r.Unreachable {
			if u.Target == "" {
				v.accounts[u.Address.String()] = u.Service
			}
		}
	}
	v.pods = m.MeasurePods()
	v.addServices(m.Services)
	flows, refusals := m.ListCalls()
	v.joinWorkloads(m.Services, flows)
	v.addAccess(v.nodes)
	v.addUnmarkedPorts()
	unreachable := m.IndexUnreachable()
	for _, flow := range flows {
		flow.Uncounted = unreachable.Affects(flow.Flow)
		v.addFlow(flow)
	}
	for _, r := range refusals {
		v.addRefusal(r)
	}
	for _, r := range v.nodes {
		for _, b := range r.Bypasses {
			v.addBypass(b)
		}
	}
	v.addOutsideCalls()
	v.addAddressPorts()
	v.sortAll()
	v.addRoutes(m)
	v.addSplits()
	v.addDiagnosis()
	return v
}

// findStaleTime returns the time of the last readings if they are old or no node responds, and otherwise the zero value.
func (v *view) findStaleTime() time.Time {
	if v.isSilent {
		var latest time.Time
		for _, r := range v.nodes {
			latest = status.FindLatest(latest, r.Time)
		}
		return latest
	}
	if time.Since(v.time) >= v.lifetime {
		return v.time
	}
	return time.Time{}
}

func (v *view) addServices(services []reading.Service) {
	for _, s := range services {
		out := v.ensureService(s.Key)
		out.Service = s
		out.pairs = s.ListPairs()
		for _, p := range s.Ports {
			port := out.addPort(formatPort(p.Number), p.Protocol)
			port.Default, port.Pods, port.Ready, port.Measured = p.Number == s.Default, p.Pods, p.Ready, v.measured
			port.Incomplete, port.Routed, port.Imported, port.FailedOverTo = v.incomplete, p.Routed, p.Imported, p.Peer
			port.Headless, port.Uncounted = p.Headless, v.names.MissesCalls(s.Key, p)
		}
		for _, pod := range s.Pods {
			v.byName[pod.Address] = out
		}
	}
	for _, s := range services {
		for _, name := range slices.Concat(s.Names, s.Addresses) {
			v.byName[name] = v.services[s.Key]
		}
	}
	delete(v.byName, "")
}

// ensureService returns a service, and creates it if no node knows it. That happens for a caller without ports, and for
// a service whose last pod has terminated.
func (v *view) ensureService(key string) *serviceView {
	key = v.findPage(key)
	if s := v.services[key]; s != nil {
		return s
	}
	s := &serviceView{Key: key, byPort: map[string]*portView{}}
	v.services[key], v.byName[key] = s, s
	if name, _, imported := strings.Cut(key, "@"); imported {
		v.byName[name] = s
	}
	return s
}

// resolveService is like ensureService, for a name in the metrics. They omit the mesh of an imported service.
func (v *view) resolveService(name string) *serviceView {
	if s := v.byName[name]; s != nil {
		return s
	}
	return v.ensureService(name)
}

func (s *serviceView) addPort(number, protocol string) *portView {
	p := &portView{Service: s.Key, Port: number, Protocol: protocol, Numbers: s.formatNumbers(number)}
	s.Ports, s.byPort[number] = append(s.Ports, p), p
	return p
}

func (s *serviceView) formatNumbers(number string) string {
	return portpair.ServiceSide.FormatNumber(number, s.pairs)
}

// sortAll sorts all lists, so that they do not depend on the order of the readings, and links edges to services.
func (v *view) sortAll() {
	v.sortedEdges = slices.SortedFunc(maps.Values(v.edges), compareEdges)
	for _, e := range v.sortedEdges {
		if e.HasCaller() {
			s := v.ensureService(e.Caller)
			s.Calls = append(s.Calls, e)
			e.callerPage = s.Key
		}
		if e.Stray {
			continue
		}
		s := v.services[e.Service]
		s.Callers = append(s.Callers, e)
		if p := s.byPort[e.Port]; p != nil && !e.IsOutside() {
			p.Callers++
			p.RefusedRate += e.RefusedRate()
		}
	}
	v.sortedServices = slices.SortedFunc(maps.Values(v.services), func(a, b *serviceView) int { return cmp.Compare(a.Key, b.Key) })
	for _, s := range v.sortedServices {
		slices.SortFunc(s.Ports, func(a, b *portView) int { return traffic.ComparePorts(a.Port, b.Port) })
	}
}

// listPorts returns the ports of all services, in the order of their names.
func (v *view) listPorts() (out []*portView) {
	for _, s := range v.sortedServices {
		out = append(out, s.Ports...)
	}
	return out
}

// sortPorts sorts ports in place by the column that order names, and returns them.
func sortPorts(ports []*portView, order string) []*portView {
	by := map[string]func(*portView) float64{
		"pods":    func(p *portView) float64 { return float64(p.Pods - p.Ready) },
		"callers": func(p *portView) float64 { return float64(p.Callers) },
		"rate":    (*portView).Rate,
		"failed":  (*portView).Failed,
		"p50":     (*portView).P50,
		"p95":     (*portView).P95,
	}[order]
	if by != nil {
		slices.SortStableFunc(ports, func(a, b *portView) int { return cmp.Compare(by(b), by(a)) })
	}
	return ports
}

// extractNamespace returns the namespace of a service or caller, or "" if it is not in this mesh.
func extractNamespace(key string) string {
	namespace, _, ok := strings.Cut(key, "/")
	if !ok || strings.HasSuffix(namespace, ":") { // a SPIFFE ID
		return ""
	}
	return namespace
}
