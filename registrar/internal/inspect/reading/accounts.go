package reading

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// addSeenPorts returns a reading's workloads with the ports on which they have had connections, which they need not declare.
func addSeenPorts(r, previous Reading) []Workload {
	ports := map[string][]uint16{}
	for _, w := range previous.Workloads {
		ports[w.Pod] = slices.Clip(w.Ports)
	}
	for _, c := range r.OpenByPod {
		if number, err := strconv.ParseUint(c.Port, 10, 16); err == nil {
			ports[c.Service] = append(ports[c.Service], uint16(number))
		}
	}
	out := slices.Clone(r.Workloads)
	for i, w := range out {
		out[i].Ports = slices.Compact(slices.Sorted(slices.Values(slices.Concat(w.Ports, ports[w.Pod]))))
	}
	return out
}

// indexServers returns the name for the calls to each ServiceAccount and port. A caller's node knows only the ServiceAccount of a
// pod that it calls by IP with raw TCP, and all components of an application usually share one. The port tells them apart.
//
// The name is that of the headless Service with that port, as for HTTP, or else of the workload. It is empty if several fit.
func (m *Mesh) indexServers() map[traffic.Flow]string {
	type workloadPort struct {
		name   string
		number uint16
	}
	pods, headless := map[string]*Workload{}, map[workloadPort]string{}
	for _, node := range m.Nodes {
		for _, w := range node.Workloads {
			if len(w.Names) > 0 {
				w.Ports = slices.Clip(w.Ports)
				pods[w.Pod] = &w
			}
		}
	}
	for _, s := range m.Services {
		isHeadless := s.IsHeadless()
		for _, pod := range s.Pods {
			w := pods[pod.Name]
			if w == nil {
				continue
			}
			for _, p := range pod.Ports {
				key := workloadPort{w.ReportedName, cmp.Or(p.Target, p.Number)}
				if w.Ports = append(w.Ports, key.number); isHeadless && headless[key] == "" {
					headless[key] = s.Key
				}
			}
		}
	}
	out := map[traffic.Flow]string{}
	for _, w := range pods {
		for _, number := range w.Ports {
			key, name := newPortKey(w.Names[len(w.Names)-1], number), cmp.Or(headless[workloadPort{w.ReportedName, number}], w.ReportedName)
			if other, ok := out[key]; ok && other != name {
				name = ""
			}
			out[key] = name
		}
	}
	for _, s := range m.Services { // a service can have the name of a ServiceAccount, and keeps the calls to its ports
		for _, p := range s.Ports {
			if key := newPortKey(s.Key, p.Number); out[key] != "" {
				out[key] = s.Key
			}
		}
	}
	return out
}

func newPortKey(service string, number uint16) traffic.Flow {
	return traffic.Flow{Service: service, Port: strconv.Itoa(int(number))}
}

// RenameServer is like Rename for the service of a flow, whose port can tell the workloads of a ServiceAccount apart.
func (n *Names) RenameServer(f traffic.Flow) string {
	if n == nil {
		return f.Service
	}
	return cmp.Or(n.byPort[traffic.Flow{Service: f.Service, Port: f.Port}], n.Rename(f.Service))
}

// MissesCalls reports whether the calls to a service's port may count under another Service, or under a ServiceAccount even
// after RenameServer.
func (n *Names) MissesCalls(service string, p Port) bool {
	return p.Shared || p.Headless && p.Protocol == "tcp" && (n == nil || !n.isRenamedTo[newPortKey(service, p.Number)])
}

// ListUsers returns the workloads that have a ServiceAccount. The result must not be modified.
func (n *Names) ListUsers(account string) []string { return slices.Clip(n.users[account]) }
