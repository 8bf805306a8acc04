package lint

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// checkMembership asks package admission what happens when the pod starts, and returns whether it uses the mesh.
func (l *Linter) checkMembership(p *pod) (meshed bool) {
	if p.invalid { // the decision would repeat the error
		return false
	}
	namespace, isKnown := l.namespaces[p.ref.Namespace]
	own := admission.ReadPodSwitches(p.labels.values, p.annotations.values)
	p.workload = admission.ResolveOptIn(p.workload, own, namespace)
	line := p.line
	if keys := slices.Concat(p.annotations.fields, p.labels.fields); len(keys) > 0 {
		line = keys[0].line
	}
	w, rules := p.workload, admission.Rules{Bypass: cniv1.DefaultBypass(), PortMode: model.PortModeTarget}
	doubt := ""
	if !isKnown && annotation.OptIn(w.Annotations) == annotation.Unset && w.OptIn == annotation.Unset && !w.Services.Asks && !w.HostNetwork {
		doubt = " (unless its Namespace, which is not among the manifests, has a label for the mesh)"
	}
	request := &cniv1.AddRequest{Addresses: []string{"192.0.2.1"}, CniArgs: map[string]string{cniv1.ArgNamespace: w.Namespace}}
	decision, err := rules.Decide(request, &w, time.Time{})
	if err = cmp.Or(err, decision.StartError); err != nil {
		severity := Error
		if doubt != "" {
			severity = Warning
		}
		for _, problem := range admission.NotStarted(err) {
			l.add(p.object, line, severity, problem.String()+doubt)
		}
		return false
	}
	_, problems := rules.Outside(w)
	for _, problem := range problems {
		l.add(p.object, line, Warning, problem.String()+doubt)
	}
	// An unknown Namespace may have the label for Services.
	p.staysOutOfServices = decision.Meshed && decision.Services == admission.StayOut && (isKnown || w.Services.Own)
	p.serves = len(decision.Pod.Ports) > 0
	l.checkContainerPorts(p, decision.Pod.Ports)
	return decision.Meshed
}

// checkContainerPorts warns if the pod advertises a port that no container declares while a container declares another.
// Either fact alone is normal, because containerPorts are optional.
func (l *Linter) checkContainerPorts(p *pod, advertised []port.Port) {
	declared := p.workload.ContainerPorts
	others := slices.DeleteFunc(slices.Clone(declared), func(number uint16) bool {
		return slices.ContainsFunc(advertised, func(q port.Port) bool { return q.Number == number })
	})
	i := slices.IndexFunc(advertised, func(q port.Port) bool { return !slices.Contains(declared, q.Number) })
	if i < 0 || len(others) == 0 {
		return
	}
	line := cmp.Or(p.annotations.lines[annotation.KeyPorts], p.annotations.lines[annotation.KeyPort], p.line)
	l.add(p.object, line, Warning, fmt.Sprintf("the pod advertises port %d, which is not a containerPort, and does not advertise the containerPort %d: "+
		"list the ports that the application listens on in %s", advertised[i].Number, others[0], annotation.KeyPorts))
}

// checkMerged reports the unrelated workloads that would form one service.
func (l *Linter) checkMerged() {
	byNamespace := map[string]map[string]*pod{} // the first pod of each owner
	for _, p := range slices.Backward(l.pods) {
		if !p.serves || !admission.HasAccidentalName(p.workload) {
			continue
		}
		if byNamespace[p.ref.Namespace] == nil {
			byNamespace[p.ref.Namespace] = map[string]*pod{}
		}
		byNamespace[p.ref.Namespace][p.workload.Owner] = p
	}
	for namespace, pods := range byNamespace {
		if len(pods) < 2 {
			continue
		}
		owners := slices.Sorted(maps.Keys(pods))
		severity, message := Error, admission.MergedWorkloads(owners).String()
		if namespace == "" {
			severity, message = Warning, "if they are applied to the same namespace, "+message
		}
		for _, owner := range owners {
			l.add(pods[owner].object, pods[owner].line, severity, message)
		}
	}
}
