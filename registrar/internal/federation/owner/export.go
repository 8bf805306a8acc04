package owner

import (
	"cmp"
	"slices"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Exports returns the services and ports that the peer may call, sorted by service. A service's TLS exports are merged
// into one entry, and its cleartext exports stay as configured.
func Exports(mesh Mesh, peer federationv1alpha1.Peer) []model.Export {
	ports := map[model.ServiceKey][]uint16{}
	var out []model.Export
	for _, e := range peer.Exports {
		key := keyOf(e)
		if e.Cleartext {
			one := model.Export{Peer: peer.Name, TrustDomain: peer.TrustDomain, Service: key, Cleartext: &model.Cleartext{
				Callers: peer.CallerPrefixes(), HTTP: mesh.HTTPPort, TCP: e.CleartextPort,
			}}
			if len(e.Ports) > 0 {
				one.Ports = slices.Sorted(slices.Values(e.Ports))
			}
			out = append(out, one)
			continue
		}
		if len(e.Ports) == 0 {
			ports[key] = nil // validation ensures that the service has no other entry
			continue
		}
		ports[key] = append(ports[key], e.Ports...)
	}
	for key, numbers := range ports {
		slices.Sort(numbers)
		out = append(out, model.Export{Peer: peer.Name, TrustDomain: peer.TrustDomain, Service: key, Ports: numbers})
	}
	slices.SortFunc(out, func(a, b model.Export) int {
		return cmp.Or(a.Service.Compare(b.Service), slices.Compare(a.Ports, b.Ports))
	})
	return out
}

func keyOf(e federationv1alpha1.Export) model.ServiceKey {
	name, namespace, _ := e.Key()
	return model.ServiceKey{Namespace: namespace, Name: name, Kube: e.IsKubernetes()}
}

func coversPort(e federationv1alpha1.Export, key model.ServiceKey, number uint16) bool {
	return keyOf(e) == key && (len(e.Ports) == 0 || slices.Contains(e.Ports, number))
}
