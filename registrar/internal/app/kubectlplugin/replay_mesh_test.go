package kubectlplugin

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// With 1,000 nodes, the replayed mesh has the largest supported size.
const (
	replayPodsPerNode = 20
	replayReplicas    = 5
	// replayCallees is the number of services that each workload calls.
	replayCallees = 9
	// replayBuckets is the length of Envoy's histograms.
	replayBuckets  = 38
	replayRevision = "7d9f6c5b48"
)

// replayMesh generates the responses of a cluster's registrars. The namespace shop has two workloads, and the others have ten.
// Pods and workloads are identified by their index.
type replayMesh struct {
	nodes int
	// oldNodes is the number of registrars that lack the flags that v0.6.0 lacks.
	oldNodes int
	// routedFrom is the first round in which shop/app-0 has a route to the last namespace. If it is 0, there is none.
	routedFrom uint64

	// rounds counts each node's readings.
	rounds []atomic.Uint64
}

func (m *replayMesh) countWorkloads() int { return m.nodes * replayPodsPerNode / replayReplicas }

func nameNode(node int) string { return fmt.Sprintf("node%04d", node) }

func nameWorkload(w int) string {
	if w < 2 {
		return fmt.Sprint("shop/app-", w)
	}
	return fmt.Sprintf("team-%d/app-%d", w/10, w)
}

func (m *replayMesh) describePod(p int) reading.Pod {
	return reading.Pod{
		Name: fmt.Sprintf("%s-%s-%05x", nameWorkload(p/replayReplicas), replayRevision, p*7919%(1<<20)), Node: nameNode(p % m.nodes),
		Address: fmt.Sprintf("10.1.%d.%d", p/256, p%256), Ports: []reading.PodPort{{Number: 80, Health: "healthy", Target: 8080}},
	}
}

func (m *replayMesh) listReplicas(w int) (pods []reading.Pod) {
	for i := range replayReplicas {
		pods = append(pods, m.describePod(w*replayReplicas+i))
	}
	return pods
}

// visitPods calls visit for a node's pods in the scope, with their workload.
func (m *replayMesh) visitPods(node int, scope reading.Scope, visit func(pod reading.Pod, w int)) {
	for p := node; p < m.nodes*replayPodsPerNode; p += m.nodes {
		if pod := m.describePod(p); scope.Includes(pod.Name) {
			visit(pod, p/replayReplicas)
		}
	}
}

func (m *replayMesh) runRegistrar(node int, args []string) ([]byte, error) {
	f := pflag.NewFlagSet("registrar", pflag.ContinueOnError)
	namespace, services, summary := f.StringP("namespace", "n", "", ""), f.Bool("services", true, ""), f.Bool("summary", false, "")
	f.StringP("output", "o", "", "")
	for _, name := range []string{"node", "open", "all-namespaces", "dry-run"} {
		f.Bool(name, false, "")
	}
	var scope []string
	var compress bool
	if node >= m.oldNodes {
		f.StringSliceVar(&scope, "namespaces", nil, "")
		f.StringSliceVar(&scope, "pods-in", nil, "")
		f.BoolVar(&compress, "gzip", false, "")
	}
	if err := f.Parse(args); err != nil {
		return nil, fmt.Errorf("registrar: %w", err)
	}
	var out bytes.Buffer
	var err error
	switch own := strings.Fields(*namespace); f.Arg(0) {
	case "console":
		return encodeReading(reading.Scope(scope).Filter(m.buildReading(node, *services)), compress)
	case "status":
		if *summary {
			err = status.PrintJSON(&out, status.Summary{State: status.NodeReady, Version: "v1", Envoy: []string{"1.40.0"}, Pods: replayPodsPerNode})
		} else {
			err = status.PrintJSON(&out, m.buildStatus(node, scope))
		}
	case "access":
		err = status.PrintJSON(&out, m.buildAccess(node, own))
	case "outside":
		err = status.PrintJSON(&out, m.buildOutside(node, own))
	case "reconnect":
		var r status.BypassReport
		m.visitPods(node, own, func(reading.Pod, int) { r.Pods++ })
		err = status.PrintJSON(&out, r)
	case "check":
		err = status.PrintJSON(&out, buildReplayChecks())
	case "explain":
		err = status.PrintJSON(&out, m.buildExplanation(node))
	default:
		err = fmt.Errorf("unexpected: %q", args)
	}
	return out.Bytes(), err
}

func encodeReading(r reading.Reading, compress bool) ([]byte, error) {
	if !compress {
		return json.Marshal(r)
	}
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	err := errors.Join(json.NewEncoder(w).Encode(r), w.Close())
	return out.Bytes(), err
}

// buildReplayCall returns counters that have grown for some hours. They are random, so that they compress no better than real ones.
func buildReplayCall(f traffic.Flow, random *rand.Rand, round uint64) traffic.Call {
	call, total := traffic.Call{Flow: f}, uint64(0)
	for i := range replayBuckets {
		if i < replayBuckets/2 {
			total += random.Uint64N(100_000) + round*random.Uint64N(10)
		}
		call.Durations = append(call.Durations, traffic.Bucket{Seconds: float64((i+1)*(i+1)) / 1000, Count: total})
	}
	call.Results = map[string]uint64{"200": total}
	return call
}

func (m *replayMesh) buildReading(node int, withServices bool) reading.Reading {
	round, random := m.rounds[node].Add(1), rand.New(rand.NewPCG(uint64(node), 0))
	r := reading.Reading{Time: time.Unix(int64(5*round), 0), ByPodSince: time.Unix(1, 0), Routes: &traffic.RouteCounters{Retried: []traffic.Call{}}}
	m.visitPods(node, nil, func(pod reading.Pod, w int) {
		own := nameWorkload(w)
		namespace, name, _ := strings.Cut(pod.Name, "/")
		r.Workloads = append(r.Workloads, reading.Workload{Pod: pod.Name, Address: pod.Address, Names: []string{own, own}, ReportedName: own})
		r.Usage = append(r.Usage, model.PodUsage{Namespace: namespace, Pod: name, Requests: new(random.Float64()), Outbound: replayCallees, Inbound: 45})
		for i := range replayCallees {
			flow := traffic.Flow{Caller: own, Service: nameWorkload((w + 1 + i) % m.countWorkloads()), Port: "80", Protocol: "http"}
			r.Calls = append(r.Calls, buildReplayCall(flow, random, round))
		}
		received := buildReplayCall(traffic.Flow{Service: pod.Name, Port: "8080"}, random, round)
		r.ByPod = append(r.ByPod, received, traffic.Call{Caller: pod.Name, Results: received.Results})
	})
	for w := 0; withServices && w < m.countWorkloads(); w++ {
		r.Services = append(r.Services, reading.Service{
			Key: nameWorkload(w), Names: []string{explain.FormatKubeName(nameWorkload(w), "")}, Addresses: []string{fmt.Sprintf("10.96.%d.%d", w/256, w%256)},
			Ports: []reading.Port{{Number: 80, Protocol: "http", Pods: replayReplicas, Ready: replayReplicas}}, Pods: m.listReplicas(w),
		})
	}
	if withServices && round >= cmp.Or(m.routedFrom, round+1) {
		backends := []status.RouteBackend{{Service: nameWorkload(m.countWorkloads() - 1)}}
		r.Services[0].Routes = []status.RouteParent{{Rules: []status.RouteRule{{Port: 80, Route: "HTTPRoute shop/away", Name: "0", Backends: backends}}}}
	}
	return r
}

func (m *replayMesh) buildStatus(node int, podsIn reading.Scope) status.Document {
	doc := status.Document{Version: "v1", Node: nameNode(node), Ready: true}
	m.visitPods(node, podsIn, func(pod reading.Pod, w int) {
		namespace, name, _ := strings.Cut(pod.Name, "/")
		doc.Attachments = append(doc.Attachments, status.Attachment{
			Namespace: namespace, Pod: name, SPIFFE: "spiffe://td/ns/" + strings.Replace(nameWorkload(w), "/", "/sa/", 1), State: status.Attached,
			Addresses: []netip.Addr{netip.MustParseAddr(pod.Address)}, Unnamed: true, KubeServices: "on",
		})
	})
	for w := 0; len(podsIn) == 0 && w < m.countWorkloads(); w++ {
		doc.KubeServices = append(doc.KubeServices, status.KubeService{
			Service: nameWorkload(w), ClusterIPs: []netip.Addr{netip.AddrFrom4([4]byte{10, 96, byte(w >> 8), byte(w)})}, Carried: true,
			Ports: []status.KubeServicePort{{Name: "http", Port: 80, Protocol: "http", Endpoints: replayReplicas, MutualTLS: replayReplicas}},
		})
	}
	return doc
}

// buildAccess gives each pod two plaintext clients: the last pod of the cluster, and an address that no pod has.
func (m *replayMesh) buildAccess(node int, scope reading.Scope) audit.Report {
	r := audit.Report{TrustDomain: "td", Since: time.Unix(1, 0), Time: time.Unix(2, 0)}
	m.visitPods(node, scope, func(_ reading.Pod, w int) {
		var callers []audit.Seen
		for i := range replayCallees {
			caller := strings.Replace(nameWorkload((w+m.countWorkloads()-1-i)%m.countWorkloads()), "/", "/sa/", 1)
			callers = append(callers, audit.Seen{Caller: access.Caller{ID: "spiffe://td/ns/" + caller}, Passed: 1000})
		}
		for _, address := range []string{m.describePod(m.nodes*replayPodsPerNode - 1).Address, "192.0.2.1"} {
			callers = append(callers, audit.Seen{Caller: access.Caller{Address: netip.MustParseAddr(address)}, Passed: 10})
		}
		namespace, name, _ := strings.Cut(nameWorkload(w), "/")
		r.Services = append(r.Services, audit.Service{Namespace: namespace, Name: name, Rules: []audit.Rules{{}}, Ports: []audit.Port{{Number: 8080, Callers: callers}}})
	})
	return r
}

func (m *replayMesh) buildOutside(node int, scope reading.Scope) model.OutsideReport {
	r := model.OutsideReport{Since: time.Unix(1, 0), Time: time.Unix(2, 0), PodCallers: map[string]string{}}
	m.visitPods(node, scope, func(pod reading.Pod, w int) {
		namespace, name, _ := strings.Cut(nameWorkload(w), "/")
		r.Pods, r.PodCallers[pod.Name] = r.Pods+1, name
		for i := range 3 {
			key := model.OutsideKey{Namespace: namespace, Caller: name, Kind: model.OutsideHost, Destination: fmt.Sprintf("api-%d.example.com", i), Port: 443, Protocol: model.OutsideTCP}
			r.Calls = append(r.Calls, model.OutsideCalls{OutsideKey: key, Opened: 100, LastSeen: r.Time})
		}
	})
	return r
}

func buildReplayChecks() (results []check.Result) {
	for name := range strings.SplitSeq("version,registry,data plane,Envoy,CNI chain,certificates,clocks,services,pods,calls,probes,"+
		"plaintext,open connections,pod IPs,settings,network,policies,Kubernetes Services,shares,protocols,kernel", ",") {
		results = append(results, check.Result{Name: name})
	}
	return results
}

// buildExplanation describes a call from shop/app-0 to shop/app-1, whose access rules only the serving nodes know.
func (m *replayMesh) buildExplanation(node int) report.ExplainDoc {
	facts := explain.Facts{
		Node: nameNode(node), Call: explain.Call{Host: "app-1.aether.internal", Port: 8080}, Time: time.Unix(1, 0), Path: &netpath.Report{},
		Caller:  explain.Caller{Pod: m.describePod(0).Name, SPIFFE: "spiffe://td/ns/shop/sa/app-0", CertificateEnds: time.Unix(2, 0)},
		Service: &explain.Service{Name: nameWorkload(1), Addresses: []netip.Addr{netip.MustParseAddr("198.18.0.3")}, Route: &explain.Route{Port: 8080, Protocol: "http"}},
	}
	for _, pod := range m.listReplicas(1) {
		facts.Pods = append(facts.Pods, explain.Pod{Name: pod.Name, Node: pod.Node, Protocol: "http", Health: "healthy", Assigned: true})
	}
	return report.ExplainDoc{Answer: explain.Explain(facts), Facts: facts}
}
