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

// appendKubeServices adds the carried Kubernetes Services to the console's mesh services. A mesh service with the same
// name gets the Service's other ports and pods.
func appendKubeServices(out []reading.Service, views []services.View, backends backendSet) []reading.Service {
	index := map[string]int{}
	for i, s := range out {
		index[s.Key] = i
	}
	for _, v := range views {
		if !v.Carried() && !hasRoutedPort(v) {
			continue
		}
		i, ok := index[v.Key.String()]
		if !ok {
			i, out = len(out), append(out, reading.Service{Key: v.Key.String()})
		}
		mergeKubeService(&out[i], v, backends)
	}
	return out
}

func mergeKubeService(s *reading.Service, v services.View, backends backendSet) {
	s.Names = append(slices.Clip(s.Names), explain.FormatKubeName(s.Key, ""))
	s.Addresses = append(s.Addresses, status.FormatAddresses(v.ClusterIPs)...)
	pods := map[string]int{}
	for i, pod := range s.Pods {
		pods[pod.Name] = i
	}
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
			counts.Pods++
			health := model.Unhealthy
			// Selected is ignored, because the console describes all nodes.
			if e.Ready && (e.State == services.MutualTLS || e.State == services.Plaintext) {
				counts.Ready++
				health = model.Healthy
			}
			name := formatEndpointName(e)
			if _, ok := pods[name]; !ok {
				pods[name] = len(s.Pods)
				s.Pods = append(s.Pods, reading.Pod{Name: name, Node: e.Node, Address: e.Target.Addr().String()})
			}
			pod := &s.Pods[pods[name]]
			pod.Plaintext = e.State == services.Plaintext
			pod.Ports = append(pod.Ports, reading.PodPort{Number: p.Number, Health: health.String(), Target: e.Target.Port()})
		}
		s.Ports = append(s.Ports, counts)
	}
}
