package check

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// LocalPod is a pod of the node, with the Service ports that lead to it.
type LocalPod struct {
	model.Pod

	Pairs []portpair.Pair
	// MayRefuse is set if the pod refuses calls that its access rule admits, as when a NetworkPolicy closes its hostnames.
	MayRefuse bool
}

// LocalPods holds the pods of a node.
type LocalPods []LocalPod

// listNames returns the names under which the pod's calls are counted.
func (p LocalPod) listNames() (names []string) {
	for _, name := range p.ListCountedNames() {
		names = append(names, p.Namespace+"/"+name)
	}
	return names
}

func formatIdentity(id model.Identity) string {
	return access.Caller{ID: id.SPIFFE()}.Format(id.TrustDomain)
}

// indexIdentities returns the pods' identities as access rules write them, by the pods' names.
func (pods LocalPods) indexIdentities() map[string]string {
	identities := map[string]string{}
	for _, p := range pods {
		for _, name := range p.listNames() {
			identities[name] = formatIdentity(p.Identity)
		}
	}
	return identities
}

// newCause returns a cause at a workload's port, with all names under which callers can reach it. workload is the pods'
// reported name, and title is the name in the cause's subject.
func (pods LocalPods) newCause(kind diagnosis.Kind, namespace, workload, title string, number uint16) diagnosis.Cause {
	pairs, names := []portpair.Pair{{Target: number}}, []string{workload}
	for _, p := range pods {
		if p.Namespace == namespace && p.ReportedName() == workload {
			pairs = append(pairs, portpair.PodSide.Select(number, p.Pairs)...)
			names = slices.Concat(names, p.ListCountedNames(), []string{p.Identity.Account})
		}
	}
	c := diagnosis.Cause{Kind: kind, Subject: fmt.Sprintf("%s/%s port %s", namespace, title, portpair.Format(pairs...))}
	add := func(service string, number uint16) {
		if port := newPort(namespace, service, number); !slices.Contains(c.Ports, port) {
			c.Ports = append(c.Ports, port)
		}
	}
	for _, pair := range pairs[1:] {
		add(pair.Service, pair.Port)
	}
	for _, name := range names {
		add(name, number)
	}
	return c
}

func newPort(namespace, service string, number uint16) diagnosis.Port {
	return diagnosis.Port{Service: namespace + "/" + service, Number: fmt.Sprint(number)}
}

// listBackends returns the ports of Services and mesh hostnames that the node's pods serve.
func (f NodeFacts) listBackends() (backends []diagnosis.Backend) {
	seen := map[string]bool{}
	for _, p := range f.Calls.Pods {
		pairs := slices.Clone(p.Pairs)
		for _, own := range p.Ports {
			pairs = append(pairs, portpair.Pair{Service: p.Service.Name, Port: own.Number, Target: own.Number})
		}
		for _, pair := range pairs {
			b := diagnosis.Backend{Port: newPort(p.Namespace, pair.Service, pair.Port)}
			if p.MayRefuse || f.Callers != nil && f.Callers.Err != nil {
				b.MayStop = append(b.MayStop, diagnosis.Denied)
			}
			if len(p.Access.Limits.Enforced(pair.Target)) > 0 {
				b.MayStop = append(b.MayStop, diagnosis.Limited)
			}
			for _, b.Workload = range p.listNames() {
				if key := fmt.Sprint(b.Port, b.Workload, b.MayStop); !seen[key] {
					seen[key] = true
					backends = append(backends, b)
				}
			}
		}
	}
	return backends
}
