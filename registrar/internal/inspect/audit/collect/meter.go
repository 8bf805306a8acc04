package collect

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The values of the label via.
const (
	viaMesh      = "mesh"
	viaPlaintext = "plaintext"
)

// Meter exports Facts as metrics. A series is the sum of counters in several pods or in Envoy, each of which can
// disappear or restart. The Meter therefore adds up their increases. It is not safe for concurrent use.
type Meter struct {
	*prometheus.Registry
	refused, admitted *prometheus.CounterVec
	wouldRefuse       *prometheus.GaugeVec

	// calls and pods hold the counters at the last successful read.
	calls metrics.InboundCounts
	pods  map[string]podCounts // by container ID
	// overcounted has the negative results of countUnlisted, which its next results make up for.
	overcounted map[stats.Call]int64
	// fed has the last time at which each series had a counter behind it.
	fed map[series]time.Time
}

// series identifies a series of a counter. via is empty for admitted plaintext.
type series struct {
	call stats.Call
	via  string
}

// podCounts holds a pod's plaintext counters by port. Port 0 has the connections that the pod could not record by port.
type podCounts struct {
	ports map[uint16]metrics.InboundCount
	total uint64
}

// NewMeter returns a Meter without series.
func NewMeter() *Meter {
	labels := []string{"reporter", "source_namespace", "source_service", "destination_namespace", "destination_service", "port", "protocol", "via"}
	m := &Meter{
		Registry: prometheus.NewRegistry(), fed: map[series]time.Time{},
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: metrics.AccessRefused, Help: "Requests and connections that an access rule refused.",
		}, labels),
		admitted: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "portolan_plaintext_connections_total", Help: "Connections from outside the mesh that pods admitted, without probes.",
		}, []string{"destination_namespace", "destination_service", "port"}),
		wouldRefuse: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "portolan_access_would_refuse", Help: "Recent requests and connections that got through, and that a dry run would refuse.",
		}, labels),
	}
	m.MustRegister(m.refused, m.admitted, m.wouldRefuse)
	return m
}

// Update brings the metrics up to date.
func (m *Meter) Update(f Facts) {
	services := indexServices(f.Pods)
	if f.Calls != nil {
		m.countRefusedCalls(f, services)
	}
	pods := map[string]podCounts{}
	for _, p := range f.Pods {
		counts := m.pods[p.Key.ContainerID]
		if p.Err == nil {
			counts = m.countPlaintext(p, counts, services, f.Now)
		}
		pods[p.Key.ContainerID] = counts
	}
	m.pods = pods
	m.deleteUnfed(f.Now)
	m.setWouldRefuse(f, services)
}

func (m *Meter) countRefusedCalls(f Facts, services localServices) {
	for call, count := range f.Calls {
		if count.Refused == 0 {
			continue
		}
		increase := subtractCounter(count.Refused, m.calls[call].Refused)
		number, _ := port.ParseNumber(call.Port) // 0 is not a known port
		call.Port = services.formatPort(findDestination(call), number)
		m.add(series{call, viaMesh}, increase, f.Now)
	}
	unlisted := countUnlisted(f.Calls, m.calls)
	for call, n := range unlisted {
		n += m.overcounted[call]
		m.add(series{call, viaMesh}, uint64(max(n, 0)), f.Now)
		unlisted[call] = min(n, 0)
	}
	m.calls, m.overcounted = f.Calls, unlisted
}

// countPlaintext adds the increases since last, and returns the counters to compare with next time.
func (m *Meter) countPlaintext(p Pod, last podCounts, services localServices, now time.Time) podCounts {
	next := podCounts{ports: map[uint16]metrics.InboundCount{}, total: p.Traffic.Admitted + p.Traffic.Refused}
	if next.total < last.total { // the pod's table was created again
		last = podCounts{}
	}
	rest := metrics.InboundCount{Passed: p.Traffic.Admitted, Refused: p.Traffic.Refused}
	for _, c := range p.Traffic.Ports {
		next.ports[c.Port] = metrics.InboundCount{Passed: c.Admitted, Refused: c.Refused}
		rest.Passed, rest.Refused = rest.Passed-min(rest.Passed, c.Admitted), rest.Refused-min(rest.Refused, c.Refused)
	}
	if !p.Traffic.Full { // the difference is only the connections that arrived during the read
		rest.Passed = 0
	}
	next.ports[0] = rest
	key := findService(p.Pod)
	for number, count := range next.ports {
		// The totals and the ports are not read atomically, so the rest can appear to shrink.
		was := last.ports[number]
		count.Passed, count.Refused = max(count.Passed, was.Passed), max(count.Refused, was.Refused)
		next.ports[number] = count
		call := buildCall(key, services.formatPort(key, number), port.TCP.String())
		m.add(series{call: call}, count.Passed-was.Passed, now)
		m.add(series{call, viaPlaintext}, count.Refused-was.Refused, now)
	}
	return next
}

// add increases a series. A series exists from its first increase.
func (m *Meter) add(s series, increase uint64, now time.Time) {
	if _, exists := m.fed[s]; exists || increase > 0 {
		counter, labels := m.findCounter(s)
		counter.WithLabelValues(labels...).Add(float64(increase))
		m.fed[s] = now
	}
}

// deleteUnfed deletes the series whose counters disappeared long ago. Until then, a pod's replacement continues them.
func (m *Meter) deleteUnfed(now time.Time) {
	for s, fed := range m.fed {
		if now.Sub(fed) > audit.Window {
			counter, labels := m.findCounter(s)
			counter.DeleteLabelValues(labels...)
			delete(m.fed, s)
		}
	}
}

func (m *Meter) findCounter(s series) (counter *prometheus.CounterVec, labels []string) {
	if s.via == "" {
		return m.admitted, []string{s.call.DestinationNamespace, s.call.DestinationService, s.call.Port}
	}
	return m.refused, s.listLabels()
}

func (m *Meter) setWouldRefuse(f Facts, services localServices) {
	m.wouldRefuse.Reset()
	for _, o := range f.listObservations() {
		local := services[o.service]
		count := local.countWouldRefuse(o, f.TrustDomain)
		if count == 0 {
			continue
		}
		s := series{buildCall(o.service, services.formatPort(o.service, o.port), port.TCP.String()), viaPlaintext}
		if !o.IsPlaintext() {
			s.via, s.call.Protocol = viaMesh, cmp.Or(o.protocol, local.protocols[o.port], s.call.Protocol)
			s.call.SourceNamespace, s.call.SourceService = splitID(o.Caller.ID, f.TrustDomain)
		}
		m.wouldRefuse.WithLabelValues(s.listLabels()...).Add(float64(count))
	}
}

func (s series) listLabels() []string {
	c := s.call
	return []string{c.Reporter, c.SourceNamespace, c.SourceService, c.DestinationNamespace, c.DestinationService, c.Port, c.Protocol, s.via}
}

func buildCall(to model.ServiceKey, number, protocol string) stats.Call {
	return stats.Call{Reporter: "destination", DestinationNamespace: to.Namespace, DestinationService: to.Name, Port: number, Protocol: protocol}
}

// splitID is the reverse of formatID. Prometheus rejects labels with invalid UTF-8.
func splitID(id, trustDomain string) (namespace, account string) {
	id = strings.ToValidUTF8(id, "?")
	path, isOwn := strings.CutPrefix(id, "spiffe://"+trustDomain+"/ns/")
	if namespace, account, ok := strings.Cut(path, "/sa/"); ok && isOwn {
		return namespace, account
	}
	return "", id
}

// localService holds the rules and the known ports of a service's pods on this node.
type localService struct {
	rules []audit.Rules
	// rawPorts are the results of listRawPorts.
	ports, rawPorts []uint16
	// protocols has the ports in the pods' annotations.
	protocols map[uint16]string
}

// countWouldRefuse returns how many of the observed calls the dry run would refuse. If that depends on the request, it
// counts only the requests that the dry run has decided.
func (s localService) countWouldRefuse(o observation, trustDomain string) uint64 {
	call := access.Call{Port: o.port, Caller: o.Caller, TrustDomain: trustDomain, IsRawTCP: slices.Contains(s.rawPorts, o.port)}
	switch verdict := audit.DecideVerdict(s.rules, call); {
	case !o.GotThrough() || verdict == audit.Refused:
		return 0
	case verdict == audit.WouldBeRefused:
		return max(o.Passed, 1)
	}
	return o.CountTrialRefusals()
}

type localServices map[model.ServiceKey]localService

func indexServices(pods []Pod) localServices {
	services := localServices{}
	for _, p := range pods {
		s, ok := services[findService(p.Pod)]
		if !ok {
			s.protocols = map[uint16]string{}
		}
		if r := p.describeRules(); !p.Access.Unknown && !slices.ContainsFunc(s.rules, r.Equal) {
			s.rules = append(s.rules, r)
		}
		s.ports, s.rawPorts = append(s.ports, listKnownPorts(p.Pod)...), append(s.rawPorts, listRawPorts(p.Pod)...)
		for _, declared := range p.Ports {
			s.protocols[declared.Number] = declared.Protocol.String()
		}
		services[findService(p.Pod)] = s
	}
	return services
}

// formatPort returns the label for a port. It is empty for an unknown port, so that a port scan creates one series.
func (l localServices) formatPort(key model.ServiceKey, number uint16) string {
	if !slices.Contains(l[key].ports, number) {
		return ""
	}
	return strconv.Itoa(int(number))
}
