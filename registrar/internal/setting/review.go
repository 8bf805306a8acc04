package setting

import (
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Namespace is the input of Review. It holds what the caller knows about one namespace.
type Namespace struct {
	Name string
	// Annotations are the Namespace's own annotations.
	Annotations map[string]string
	Workloads   []Workload
	Services    []model.KubeService
	// Scope says how complete Workloads is.
	Scope Scope
	// LacksForwards is set if it is not known which Services lead to the workloads.
	LacksForwards bool
	// ServiceHints describes the only Service, if it comes from a manifest. Otherwise it is nil.
	ServiceHints *ServiceHints
	// Now is the zero time if no setting counts as expired.
	Now time.Time
}

// Scope says which of a namespace's pods the caller knows.
type Scope uint8

// The scopes.
const (
	// SomePods are the pods of one node, for example. A Namespace's key may be meant for other pods.
	SomePods Scope = iota
	// SomeWorkloads are workloads with all their pods, as in manifests. The namespace may have other workloads.
	SomeWorkloads
	AllPods
	// AllWorkloads adds the pod templates of all built-in workloads to AllPods.
	AllWorkloads
)

// Workload is a pod or a pod template.
type Workload struct {
	// AccessSource holds the annotations, the names and the ports. Ports includes the ports on which the pod is known to listen.
	annotation.AccessSource

	Object model.ObjectRef
	// Owner is as in model.Workload.
	Owner string
	// Listed are the ports that the pod advertises with a protocol. HasDefaultPort is set if no annotation names them.
	Listed         []port.Port
	HasDefaultPort bool
	// Forwards are the ports of the Services that select the pod.
	Forwards []model.Forward
	// MayServeOthers is set if Ports is probably incomplete, as in a patch or while the application starts.
	MayServeOthers bool
	// StaysOutOfServices is set if the pod is known to be reached only by its mesh hostname.
	StaysOutOfServices bool
}

// ListTCPPorts returns the ports that the pod declares as raw TCP.
func (w Workload) ListTCPPorts() (numbers []uint16) {
	for _, p := range w.Listed {
		if p.Protocol.Class() == port.ClassTCP {
			numbers = append(numbers, p.Number)
		}
	}
	return numbers
}

// ServiceHints holds what a manifest says about a Service beyond model.KubeService. A node has no need for it, because it
// reports the effect on each port through DescribeService.
type ServiceHints struct {
	// MayHaveOtherPorts is set for a patch without ports.
	MayHaveOtherPorts bool
	// HTTPPorts are the ports whose requests the mesh may read.
	HTTPPorts []uint16
	// PrefersNearby is set if the Service has a trafficDistribution or topology hints.
	PrefersNearby bool
}

// Key is an annotation of a pod, a Namespace or a Service.
type Key struct {
	Object      model.ObjectRef
	Name, Value string
	// Workloads are the known pods to which the key applies. A pod's key has only that pod.
	Workloads []Workload
}

// The values of model.ObjectRef.Kind that do not stand for a workload.
const (
	kindNamespace = "Namespace"
	kindService   = "Service"
)

// Review returns the problems of a namespace's settings. Each problem names the object and the key to correct.
func Review(n Namespace) (found []model.Problem) {
	for _, d := range listDefinitions() {
		if d.review != nil {
			found = append(found, d.review(n)...)
		}
	}
	for _, s := range n.Services {
		_, invalid := s.ParseOptOut()
		found = append(found, reportIgnored(referToService(s), "the label ", invalid)...)
	}
	for _, k := range n.listKeys() {
		found = append(found, k.reviewComment()...)
		found = append(found, n.reviewPorts(k)...)
		if n.Scope != SomeWorkloads || !k.isOnNamespace() {
			continue
		}
		if p, isUnused := n.ReviewUnusedKey(k.Name, nil); isUnused {
			p.Severity = model.SeverityWarning // the key's workload may be in another manifest
			found = append(found, p)
		}
	}
	return found
}

// listKeys returns the annotations of the Namespace and of its workloads. With SomePods, it omits the Namespace's keys that
// apply to none of them.
func (n Namespace) listKeys() (keys []Key) {
	for _, name := range slices.Sorted(maps.Keys(n.Annotations)) {
		k := NewNamespaceKey(n.Name, name, n.Annotations[name])
		k.Workloads = slices.DeleteFunc(slices.Clone(n.Workloads), func(w Workload) bool { return !w.Selects(name) })
		if len(k.Workloads) > 0 || n.Scope != SomePods {
			keys = append(keys, k)
		}
	}
	for _, w := range n.Workloads {
		for _, name := range slices.Sorted(maps.Keys(w.Pod)) {
			keys = append(keys, Key{Object: w.Object, Name: name, Value: w.Pod[name], Workloads: []Workload{w}})
		}
	}
	return keys
}

// NewNamespaceKey returns a Namespace's annotation without its pods.
func NewNamespaceKey(namespace, name, value string) Key {
	return Key{Object: model.ObjectRef{Kind: kindNamespace, Name: namespace}, Name: name, Value: value}
}

func (k Key) isOnNamespace() bool { return k.Object.Kind == kindNamespace }

// report returns a problem of the key's value.
func (k Key) report(reason string, severity model.Severity, detail, fix string) model.Problem {
	p := model.NewKeyProblem(reason, severity, &annotation.Error{Key: k.Name, Value: k.Value, Problem: detail, Fix: fix})
	p.Object = k.Object
	return p
}

// reviewComment reports a list with a comment. Its other entries still apply.
func (k Key) reviewComment() []model.Problem {
	at := annotation.PodAnnotation
	switch k.Object.Kind {
	case kindNamespace:
		at = annotation.NamespaceAnnotation
	case kindService:
		at = annotation.ServiceAnnotation
	}
	if err := annotation.FindComment(k.Name, k.Value, at); err != nil {
		return []model.Problem{k.report(model.ReasonInvalid, model.SeverityError, err.Problem, err.Fix)}
	}
	return nil
}

// reportInvalid returns the problems of the entries that a parser has rejected.
func reportInvalid(object model.ObjectRef, invalid annotation.Errors) []model.Problem {
	return reportIgnored(object, "an entry of ", invalid)
}

func reportIgnored(object model.ObjectRef, subject string, invalid annotation.Errors) (found []model.Problem) {
	for _, err := range invalid {
		p := model.NewKeyProblem(model.ReasonInvalid, model.SeverityError, err)
		p.Object = object
		p.Cause = "the mesh ignores " + subject + p.Cause
		found = append(found, p)
	}
	return found
}

func referToService(s model.KubeService) model.ObjectRef {
	return model.ObjectRef{Kind: kindService, Namespace: s.Key.Namespace, Name: s.Key.Name}
}

func (n Namespace) isPatch() bool { return n.ServiceHints != nil && n.ServiceHints.MayHaveOtherPorts }

// ReviewService is Review for one Service of a cluster.
func ReviewService(s model.KubeService) []model.Problem {
	return Review(Namespace{Name: s.Key.Namespace, Services: []model.KubeService{s}})
}
