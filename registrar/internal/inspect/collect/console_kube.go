package collect

import (
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// appendKubeServices adds the carried Kubernetes Services, and the headless Services of mesh pods,
// to the console's mesh services. A mesh service with the same
// name gets the Service's other ports and pods.
func appendKubeServices(out []reading.Service, views []services.View, backends backendSet) []reading.Service {
	index := map[string]int{}
	for i, s := range out {
		index[s.Key] = i
	}
	for _, v := range views {
		hasMembers := slices.ContainsFunc(v.Ports, func(p services.PortView) bool { return len(p.Members) > 0 })
		if !hasMembers && (v.Reason == services.Headless || !v.Carried() && !hasRoutedPort(v)) {
			continue
		}
		i, ok := index[v.Key.String()]
		if !ok {
			i, out = len(out), append(out, reading.Service{Key: v.Key.String()})
		}
		if hasMembers {
			mergeHeadlessService(&out[i], v)
		} else {
			mergeKubeService(&out[i], v, backends)
		}
	}
	return out
}

// mergeHeadlessService adds a headless Service under its target ports, which its clients dial.
func mergeHeadlessService(s *reading.Service, v services.View) {
	s.Names = append(slices.Clip(s.Names), explain.FormatKubeName(s.Key, ""))
	pods, ports, hostnamePorts := indexPods(s), map[uint16]int{}, len(s.Ports)
	for i, p := range s.Ports {
		ports[p.Number] = i
	}
	for _, p := range v.Ports {
		for _, m := range p.Members {
			if _, ok := ports[m.Number]; !ok {
				ports[m.Number], s.Ports = len(s.Ports), append(s.Ports, reading.Port{Number: m.Number, Protocol: p.Protocol.String(), Headless: true})
			}
			if ports[m.Number] < hostnamePorts { // the mesh hostname has the same port
				continue
			}
			pod := pods.ensure(reading.Pod{Name: formatPodRef(m.Pod), Node: m.Node, Address: m.Address.String()})
			if slices.ContainsFunc(pod.Ports, func(o reading.PodPort) bool { return o.Number == m.Number }) { // its other IP family
				continue
			}
			counts := &s.Ports[ports[m.Number]]
			counts.Shared = counts.Shared || m.IsHTTP() && m.Service != v.Key
			addPodPort(pod, counts, m.Number, m.Ready)
		}
	}
}

// podIndex finds the pods of a service by name.
type podIndex struct {
	service *reading.Service
	byName  map[string]int
}

func indexPods(s *reading.Service) podIndex {
	x := podIndex{s, map[string]int{}}
	for i, pod := range s.Pods {
		x.byName[pod.Name] = i
	}
	return x
}

// ensure returns the service's pod with that name, which is valid until the next call. It adds the pod if there is none.
func (x podIndex) ensure(pod reading.Pod) *reading.Pod {
	if _, ok := x.byName[pod.Name]; !ok {
		x.byName[pod.Name], x.service.Pods = len(x.service.Pods), append(x.service.Pods, pod)
	}
	return &x.service.Pods[x.byName[pod.Name]]
}

// addPodPort adds a service's port to a pod, and counts the pod.
func addPodPort(pod *reading.Pod, p *reading.Port, target uint16, isReady bool) {
	p.Pods++
	health := model.Unhealthy
	if isReady {
		p.Ready++
		health = model.Healthy
	}
	pod.Ports = append(pod.Ports, reading.PodPort{Number: p.Number, Health: health.String(), Target: target})
}

func mergeKubeService(s *reading.Service, v services.View, backends backendSet) {
	s.Names = append(slices.Clip(s.Names), explain.FormatKubeName(s.Key, ""))
	s.Addresses = append(s.Addresses, status.FormatAddresses(v.ClusterIPs)...)
	pods := indexPods(s)
	for _, p := range v.Ports {
		if !v.Carried() && !p.Routed {
			continue
		}
		counts := reading.Port{
			Number: p.Number, Protocol: p.Protocol.String(),
			Summary: setting.Summarize(convertServicePort(v, p, backends)),
		}
		if f := p.Failover; f != nil && f.Active {
			counts.Peer, counts.Imported = f.Peer, !v.HasSelector
		}
		if i := slices.IndexFunc(s.Ports, func(o reading.Port) bool { return o.Number == p.Number }); i >= 0 {
			shared := &s.Ports[i] // the mesh hostname has the same port
			shared.Summary, shared.Peer, shared.Imported = counts.Summary, counts.Peer, counts.Imported
			continue
		}
		for _, e := range listPrimaryEndpoints(v, p) {
			pod := pods.ensure(reading.Pod{Name: formatEndpointName(e), Node: e.Node, Address: e.Target.Addr().String()})
			pod.Plaintext = e.State == services.Plaintext
			// Selected is ignored, because the console describes all nodes.
			addPodPort(pod, &counts, e.Target.Port(), e.Ready && (e.State == services.MutualTLS || e.State == services.Plaintext))
		}
		s.Ports = append(s.Ports, counts)
	}
}
