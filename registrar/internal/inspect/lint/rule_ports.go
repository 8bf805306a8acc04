package lint

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// rulePorts holds the manifests that show whether a Namespace's access rule names a Service's port instead of the pod's.
type rulePorts struct {
	namespaces []annotated
	services   []serviceSpec
}

type annotated struct {
	object
	annotations keySet
}

type serviceSpec struct {
	ref  Ref
	spec *value
}

// forward is a TCP port of a Service, with the pod's port that gets its calls.
type forward struct {
	service      string
	port, target uint16
}

// checkRulePorts warns of each entry that leaves the target port of a Service open, because it names the Service's port.
// That is no error, because a pod can listen on a port without declaring it.
func (l *Linter) checkRulePorts() {
	for _, n := range l.rulePorts.namespaces {
		for key, rule := range annotation.ParseNamespaceAccess(n.annotations.values).Rules {
			served, forwards := l.listSelectedPorts(n, key)
			for _, f := range forwards {
				// As in a pod's own rule, an entry with plaintext callers may open a port that is not declared.
				e := rule.Find(f.port)
				restricts := e.Port == f.port && (len(e.Requests) > 0 || !e.Callers.AllowsSomePlaintext())
				if restricts && !slices.Contains(served, f.port) && rule.Find(f.target).Port == access.OtherPorts {
					l.add(n.object, n.annotations.lines[key], Warning, fmt.Sprintf("%s has an entry for port %d, which none of its pods declares, "+
						"and which the Service %s forwards to port %d: write the pod's port, %[4]d", key, f.port, f.service, f.target))
				}
			}
		}
	}
}

// listSelectedPorts returns the known ports of the pods that a Namespace's key selects, and the ports of their Services.
func (l *Linter) listSelectedPorts(n annotated, key string) (served []uint16, forwards []forward) {
	for _, p := range l.listSelectedPods(n, key) {
		served = append(served, admission.DescribeAccess(admission.PredictPod(p.workload), p.workload).Ports...)
		for _, s := range l.rulePorts.services {
			if l.isInside(n, s.ref) && s.selects(p.template.get("metadata", "labels").toMap()) {
				forwards = append(forwards, s.listForwards(p.template)...)
			}
		}
	}
	for _, f := range forwards {
		served = append(served, f.target)
	}
	return served, forwards
}

// listSelectedPods returns copies of the pods that a Namespace's key selects, with the Namespace's keys.
func (l *Linter) listSelectedPods(n annotated, key string) (selected []pod) {
	for _, original := range l.pods {
		p, labels := *original, original.template.get("metadata", "labels").toMap()
		p.workload.NamespaceAccess, p.workload.AppNames = n.annotations.values, []string{labels["app.kubernetes.io/name"], labels["app"]}
		if l.isInside(n, p.ref) && admission.DescribeAccess(admission.PredictPod(p.workload), p.workload).Selects(key) {
			selected = append(selected, p)
		}
	}
	return selected
}

// isInside assumes that manifests without a namespace are applied to the only Namespace among them.
func (l *Linter) isInside(n annotated, r Ref) bool {
	return r.Namespace == n.ref.Name || r.Namespace == "" && len(l.namespaces) == 1
}

func (s serviceSpec) selects(labels map[string]string) bool {
	selector := s.spec.get("selector").toMap()
	return len(selector) > 0 && !slices.ContainsFunc(slices.Collect(maps.Keys(selector)), func(key string) bool { return labels[key] != selector[key] })
}

func (s serviceSpec) listForwards(t template) (out []forward) {
	for _, p := range s.spec.get("ports").listItems() {
		number, err := port.ParseNumber(p.getText("port"))
		target := resolveTargetPort(cmp.Or(p.getText("targetPort"), p.getText("port")), t)
		if err == nil && target != 0 && cmp.Or(p.getText("protocol"), "TCP") == "TCP" {
			out = append(out, forward{s.ref.Name, number, target})
		}
	}
	return out
}

// resolveTargetPort returns the port that a number or the name of a containerPort stands for, or 0.
func resolveTargetPort(text string, t template) uint16 {
	for _, c := range slices.Concat(t.get("spec", "containers").listItems(), t.get("spec", "initContainers").listItems()) {
		for _, p := range c.get("ports").listItems() {
			if p.getText("name") == text {
				text = p.getText("containerPort")
			}
		}
	}
	number, _ := port.ParseNumber(text)
	return number
}
