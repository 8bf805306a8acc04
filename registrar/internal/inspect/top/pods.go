package top

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// PodRow holds the requests that a pod serves, and what the pod asks of its node's Envoy.
type PodRow struct {
	Node string `json:"node"`
	model.PodUsage
	// These fields hide the fields of PodUsage, so that they can be unknown.
	Outbound Number `json:"outboundConnections"`
	Inbound  Number `json:"inboundConnections"`
	Stalled  Number `json:"stalledConnections"`
	// Ports has the pod's own ports. Their Service is a service that leads to the port, if there is one.
	Ports []Row `json:"ports,omitempty"`
}

// listPods returns the selected pods of the nodes that respond, starting with the busiest.
func (m *Monitor) listPods(stats *reading.PodStats, isSelected func(model.PodUsage) bool) (rows []PodRow) {
	for _, r := range m.mesh.Nodes {
		for _, u := range r.Usage {
			if isSelected(u) && !m.mesh.History.IsNodeSilent(r.Node) {
				row := newPodRow(stats, r.Node, u)
				row.Outbound, row.Inbound, row.Stalled = newNumber(float64(u.Outbound)), newNumber(float64(u.Inbound)), newNumber(float64(u.Stalled))
				rows = append(rows, row)
			}
		}
	}
	slices.SortStableFunc(rows, func(a, b PodRow) int { return a.Compare(b.PodUsage) })
	return rows
}

// newPodRow returns a row whose connections are unknown. It replaces the registrar's estimate of the pod's requests by their count.
func newPodRow(stats *reading.PodStats, node string, u model.PodUsage) PodRow {
	if rate, ok := stats.FindSent(u.Namespace + "/" + u.Pod); ok {
		u.Requests = new(roundNumber(rate))
	}
	missing := Number{state: stateUnknown}
	return PodRow{Node: node, PodUsage: u, Outbound: missing, Inbound: missing, Stalled: missing}
}

func (r PodRow) formatKey() string { return strings.TrimPrefix(r.Namespace+"/"+r.Pod, "/") }

// servingPod is a pod of the selected services, with its rows by target port.
type servingPod struct {
	node  string
	ports map[string]Row
	pairs []portpair.Pair
}

// indexServingPods returns the pods of the selected service ports, by namespace/name.
func (m *Monitor) indexServingPods(q Query, stats *reading.PodStats) map[string]servingPod {
	out := map[string]servingPod{}
	for _, s := range m.mesh.Services {
		for _, pod := range s.Pods {
			for _, p := range pod.Ports {
				if !q.selects(traffic.Flow{Service: s.Key, Port: strconv.Itoa(int(p.Number))}) || pod.Plaintext && q.Service == "" {
					continue
				}
				serving := out[pod.Name]
				if serving.ports == nil {
					serving = servingPod{node: pod.Node, ports: map[string]Row{}}
				}
				serving.pairs = append(serving.pairs, p.BuildPair(s.Key))
				out[pod.Name] = serving
				if received, ok := stats.FindReceived(&s, pod, p); ok {
					row := buildPortRow(s.Key, received, stats)
					row.Plaintext = pod.Plaintext
					row.staysVisible = p.Health == model.Unhealthy.String()
					row.Summary = s.FindSettings(p.Number).Merge(out[pod.Name].ports[row.Port].Summary) // several services can lead to the port
					out[pod.Name].ports[row.Port] = row
				} else if open := stats.FindOpen(pod.Name, p.FormatOwn()); open.Measured && serving.ports[open.Port].Port == "" {
					serving.ports[open.Port] = buildRawPortRow(s.Key, open)
				}
			}
		}
	}
	return out
}

func buildPortRow(service string, received traffic.Stats, stats *reading.PodStats) Row {
	var g group
	g.addFlow(received)
	if rate := stats.FindLimited(received); rate > 0 {
		g.refusals = map[string]float64{outcome.ReasonRateLimited: rate}
	}
	row := g.buildRow(traffic.Flow{Service: service, Port: received.Port}, false)
	// A pod's counters have no protocol, and lack the requests that an access rule denies.
	if row.Protocol = ""; len(row.Refusals) == 0 {
		row.Refused = Number{}
	}
	return row
}

// buildRawPortRow returns the row of a raw TCP port, whose closed connections are not counted by pod.
func buildRawPortRow(service string, open traffic.Stats) Row {
	var g group
	g.addFlow(open)
	row := g.buildRow(traffic.Flow{Service: service, Port: open.Port}, false)
	row.Rate, row.Failed, row.Refused = Number{}, Number{}, Number{}
	return row
}

// listCalledPorts returns the rows of a pod's ports that have calls. These include the ports that are called only by pod IP, but
// not those that a caller has invented.
func listCalledPorts(pod string, stats *reading.PodStats) map[string]Row {
	ports := map[string]Row{}
	for number, open := range stats.Open[pod] {
		if open.Open > 0 && stats.Received[pod][number] == nil {
			ports[number] = buildRawPortRow("", *open)
		}
	}
	for number, received := range stats.Received[pod] {
		if received.Rate() > received.FailureRate(outcome.ApplicationNotReached) {
			ports[number] = buildPortRow("", *received, stats)
		}
	}
	return ports
}

// buildPodRows returns the rows for ByPod.
func (m *Monitor) buildPodRows(q Query, stats *reading.PodStats) []PodRow {
	serving := m.indexServingPods(q, stats)
	rows := m.listPods(stats, func(u model.PodUsage) bool {
		return serving[u.Namespace+"/"+u.Pod].ports != nil || q.Service == "" && (q.Namespace == "" || u.Namespace == q.Namespace)
	})
	// The registrar surveys a new pod only after some seconds, and an endpoint outside the mesh never.
	unlisted := maps.Clone(serving)
	for _, node := range m.mesh.Nodes {
		for _, w := range node.Workloads {
			if q.Service == "" && q.selects(traffic.Flow{Service: w.Pod}) {
				unlisted[w.Pod] = servingPod{node: node.Node}
			}
		}
	}
	for _, r := range rows {
		delete(unlisted, r.formatKey())
	}
	for key, pod := range unlisted {
		namespace, name := splitKey(key)
		rows = append(rows, newPodRow(stats, pod.node, model.PodUsage{Namespace: namespace, Pod: name}))
	}
	slices.SortStableFunc(rows, func(a, b PodRow) int { return a.Compare(b.PodUsage) })
	outliers := map[[2]string]reading.OutlierKind{}
	for _, o := range stats.Outliers {
		outliers[[2]string{o.Pod, o.TargetPort}] = o.Kind
	}
	for i, r := range rows {
		ports := map[string]Row{}
		if q.Service == "" {
			ports = listCalledPorts(r.formatKey(), stats)
		}
		maps.Copy(ports, serving[r.formatKey()].ports)
		for _, number := range slices.SortedFunc(maps.Keys(ports), traffic.ComparePorts) {
			port := ports[number]
			port.portText = portpair.PodSide.FormatNumber(number, serving[r.formatKey()].pairs)
			port.outlier = outliers[[2]string{r.formatKey(), number}]
			port.fault = stats.FindFault(r.formatKey(), number)
			rows[i].Ports = append(rows[i].Ports, port)
		}
	}
	sortPods(rows, q.Sort)
	return rows
}

// sortPods orders the pods by their first port in that order. By default, pods without a problem keep their order.
func sortPods(rows []PodRow, name string) {
	order := lookupOrder(name)
	switch name {
	case "name":
		slices.SortFunc(rows, func(a, b PodRow) int { return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Pod, b.Pod)) })
		return
	case "failed":
		order = func(a, b Row) int {
			return cmp.Or(cmp.Compare(b.Failed.value, a.Failed.value), cmp.Compare(b.outlier, a.outlier))
		}
	}
	findFirst := func(r PodRow) Row {
		if len(r.Ports) == 0 {
			return Row{}
		}
		return slices.MinFunc(r.Ports, order)
	}
	slices.SortStableFunc(rows, func(a, b PodRow) int { return order(findFirst(a), findFirst(b)) })
}
