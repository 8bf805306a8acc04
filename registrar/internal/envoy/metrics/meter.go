package metrics

import (
	"net/netip"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const (
	// meterTimeout is how long a series of a Meter outlives its last call.
	meterTimeout = time.Hour
	// maxMeterSeries limits the series of a Meter for each namespace of callers.
	maxMeterSeries = 1000
	// limitLabels are the labels of the connections that were closed at a limit, before Envoy read their destination.
	limitLabels = `,dialled="(unknown)",reason="` + outcome.ReasonConnectionLimit + `"`
)

// Meter counts the calls that Envoy cannot count by caller: the connections that the kernel refuses because their port has no
// ready pod, and the connections that a listener closes at its pod's limit. It works only while metrics are read, and is safe
// for concurrent use.
type Meter struct {
	// TakeRefused returns the connections that the kernel has refused since its last call.
	TakeRefused func() []model.RefusedDials
	// FindPort returns the port to which such a connection counts.
	FindPort AddressResolver
	ListPods func() []model.Pod
	// FindLimited returns the pod whose connections Envoy has probably closed, or the zero value. All pods share Envoy's counter.
	FindLimited func() model.Pod

	mu     sync.Mutex
	series map[seriesKey]tally
	// sizes counts the series by the caller's namespace.
	sizes fairshare.Usage
	// closed is Envoy's count of the connections that it has closed at a limit, as of readAt.
	closed uint64
	readAt time.Time
}

type tally struct {
	count     uint64
	changedAt time.Time
}

// storeCalls updates the series, and adds them to f. closed is from a read of Envoy that began at started.
func (m *Meter) storeCalls(f *failures, closed uint64, started time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.series == nil {
		m.series, m.closed = map[seriesKey]tally{}, closed // earlier callers are unknown
	}
	m.addRefused()
	if !started.Before(m.readAt) { // an overlapping read may be the older one, and would look like a new Envoy
		m.addClosed(closed)
	}
	for key, t := range m.series {
		s := sample{key.call, key.labels, t.count}
		switch {
		case time.Since(t.changedAt) >= meterTimeout:
			delete(m.series, key)
			m.sizes.Add(key.call.SourceNamespace, -1)
		case key.labels == limitLabels:
			f.store(refusedConnections, s)
		case key.call.Protocol == port.TCP.String():
			s.labels = `,code="UH"` + s.labels
			f.store(connections, s)
			f.storeFailed(failedConnections, s, outcome.NoReadyPod)
		default: // a request, so that it is compared with the port's other requests
			s.labels = `,code="0"` + s.labels
			f.store(requests, s)
			f.storeFailed(failedRequests, s, outcome.NoReadyPod)
		}
	}
}

// addRefused counts the connections that the kernel has refused. Their labels keep them apart from Envoy's series, which
// restart and expire at other times.
func (m *Meter) addRefused() {
	refused := m.TakeRefused()
	if len(refused) == 0 {
		return
	}
	pods := map[netip.Addr]model.Pod{}
	for _, p := range m.ListPods() {
		for _, address := range p.Addresses {
			pods[address] = p
		}
	}
	for _, r := range refused {
		if service, pt, ok := m.FindPort(r.To); ok {
			labels := `,dialled="` + r.To.String() + `",reason="` + outcome.ReasonNoReadyPod + `"`
			m.add(seriesKey{buildCallFrom(pods[r.From]).WithDestination(service, pt), labels}, r.Count)
		}
	}
}

// addClosed counts the connections that Envoy has closed since the last read.
func (m *Meter) addClosed(closed uint64) {
	count := closed
	if closed >= m.closed { // otherwise Envoy was replaced
		count -= m.closed
	}
	m.closed, m.readAt = closed, time.Now()
	if count > 0 {
		m.add(seriesKey{buildCallFrom(m.FindLimited()), limitLabels}, count)
	}
}

func (m *Meter) add(key seriesKey, count uint64) {
	t, ok := m.series[key]
	if !ok {
		if m.sizes.Held(key.call.SourceNamespace) >= maxMeterSeries {
			return
		}
		m.sizes.Add(key.call.SourceNamespace, 1)
	}
	m.series[key] = tally{t.count + count, time.Now()}
}

func buildCallFrom(p model.Pod) stats.Call {
	return stats.Call{Reporter: "source", SourceNamespace: p.Service.Namespace, SourceService: p.ReportedName()}
}
