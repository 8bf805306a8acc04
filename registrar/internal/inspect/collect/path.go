package collect

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/host/tcpcheck"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// maxPathAttempts limits the connections for one explanation. They all run concurrently.
	maxPathAttempts = 64
	// maxDiagnoses limits the failed connections about which one test asks the Kubernetes API.
	maxDiagnoses = 8
)

// pathDiagnoser interprets the failed test connections of explain and check.
type pathDiagnoser struct {
	registry Registry
	cluster  *Cluster
}

func isDraining(ep model.Endpoint) bool {
	return slices.ContainsFunc(ep.Ports, func(p model.PortStatus) bool { return p.Health == model.Draining })
}

// canDial reports whether a pod has an address in the IP family of to.
func canDial(from model.Pod, to netip.Addr) bool {
	return slices.ContainsFunc(from.Own(), func(own netip.Addr) bool { return own.Is4() == to.Is4() })
}

// useFallbacks adapts connections to mesh hostnames and ingresses to a caller that lacks an IP family, as Envoy does. It uses a pod's
// other address, and omits an ingress if the caller can dial another.
func (p pathDiagnoser) useFallbacks(from model.Pod, attempts []netpath.Attempt) (out []netpath.Attempt) {
	isDialable := func(a netpath.Attempt) bool { return canDial(from, a.Address.Addr()) }
	records, hasDialable := sync.OnceValue(p.registry.Snapshot), slices.ContainsFunc(attempts, isDialable)
	for _, a := range attempts {
		if !isDialable(a) && a.Peer == "" && a.Address.Port() == port.MeshInbound {
			for _, ep := range records() {
				if i := slices.IndexFunc(ep.Addresses, func(to netip.Addr) bool { return canDial(from, to) }); i >= 0 && podName(ep) == a.Pod {
					a.Address = netip.AddrPortFrom(ep.Addresses[i], port.MeshInbound)
				}
			}
		}
		if isDialable(a) || a.Peer == "" || !hasDialable {
			out = append(out, a)
		}
	}
	return out
}

// connectAll sets the result of each attempt. namespaces has the network namespace of each source pod.
func connectAll(ctx context.Context, attempts []netpath.Attempt, namespaces map[string]string) {
	var running sync.WaitGroup
	for i, a := range attempts {
		running.Go(func() {
			connect := tcpcheck.Connect
			if a.Peer != "" {
				connect = tcpcheck.ConnectToIngress
			}
			result, err := connect(ctx, namespaces[a.From], a.Address)
			attempts[i].Result, attempts[i].Error = result, text.ErrorText(err)
		})
	}
	running.Wait()
}

// dropDeparted removes the failed attempts whose pod has lost its record during the test, or no longer qualifies as a
// target. Those failures say nothing about the network.
func (p pathDiagnoser) dropDeparted(attempts []netpath.Attempt, isTarget func(model.Endpoint) bool) []netpath.Attempt {
	if len(netpath.ListFailures(attempts)) == 0 {
		return attempts
	}
	type podAddress struct {
		pod     string
		address netip.Addr
	}
	current := map[podAddress]bool{}
	for _, ep := range p.registry.Snapshot() {
		for _, address := range ep.Addresses {
			if isTarget(ep) {
				current[podAddress{podName(ep), address}] = true
			}
		}
	}
	return slices.DeleteFunc(attempts, func(a netpath.Attempt) bool {
		return a.Result.IsFailure() && a.Peer == "" && !current[podAddress{a.Pod, a.Address.Addr()}]
	})
}

// diagnoseFailures looks up the records of the unconfirmed attempts, and asks the Kubernetes API about the first failed
// attempts.
func (p pathDiagnoser) diagnoseFailures(ctx context.Context, attempts []netpath.Attempt) {
	var running sync.WaitGroup
	started := 0
	records := sync.OnceValue(p.registry.Snapshot)
	for i, a := range attempts {
		attempts[i].AcceptsMarker = a.Result == model.DialUnconfirmed && slices.ContainsFunc(records(), func(ep model.Endpoint) bool {
			return slices.Contains(ep.Addresses, a.Address.Addr()) && podName(ep) == a.Pod && acceptsMarker(ep)
		})
		if p.cluster != nil && a.Result.IsFailure() && a.Peer != "" {
			attempts[i].Diagnosis = p.diagnoseEgress(a.From)
		}
		if p.cluster != nil && a.Result.IsFailure() && a.Pod != "" && started < maxDiagnoses {
			started++
			running.Go(func() { attempts[i].Diagnosis = p.diagnoseFailure(ctx, a) })
		}
	}
	running.Wait()
}

func (p pathDiagnoser) diagnoseFailure(ctx context.Context, a netpath.Attempt) *netpath.Diagnosis {
	parse := func(pod string) model.PodRef {
		namespace, name, _ := strings.Cut(pod, "/")
		return model.PodRef{Namespace: namespace, Name: name}
	}
	n, err := p.cluster.Source.LookupNetwork(ctx, parse(a.From), parse(a.Pod), a.Address.Port())
	if err != nil {
		return &netpath.Diagnosis{Error: err.Error()}
	}
	return &netpath.Diagnosis{Gone: n.Gone, Unready: !n.Ready, Ingress: n.Ingress, Egress: n.Egress, Plugins: n.Plugins}
}

// acceptsMarker reports whether a record says that its pod accepts mutual TLS on its application's ports.
func acceptsMarker(ep model.Endpoint) bool {
	mode, ok := ep.ReadPortMode()
	return ok && mode != model.PortModeOnly15009 && ep.Metadata[model.ServicesKey] != ""
}
