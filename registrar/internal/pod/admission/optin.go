package admission

import (
	"cmp"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Switch is the value of aether.io/managed or aether.io/services. It is zero if the key is absent.
type Switch struct {
	Value annotation.Managed
	// Invalid describes a value that is neither "true" nor "false".
	Invalid model.Problem
}

// Switches are the keys with which a pod or a namespace opts in or out.
type Switches struct {
	// Managed is only the label. A pod's annotation stays in model.Workload.Annotations.
	Managed Switch
	// Services is a pod's annotation, or else the label.
	Services Switch
}

// ReadPodSwitches returns the switches of a pod.
func ReadPodSwitches(labels, annotations map[string]string) Switches {
	s := readSwitches("label of the pod", labels)
	s.Services = cmp.Or(readSwitches("annotation of the pod", annotations).Services, s.Services)
	return s
}

// ReadNamespaceSwitches returns the switches of a namespace.
func ReadNamespaceSwitches(labels map[string]string) Switches {
	return readSwitches("label of the namespace", labels)
}

// readSwitches reads labels or annotations. where names them in messages.
func readSwitches(where string, values map[string]string) Switches {
	read := func(key string, parse func(string) (annotation.Managed, error)) Switch {
		text, ok := values[key]
		if !ok {
			return Switch{}
		}
		value, err := parse(text)
		if err != nil {
			return Switch{Invalid: explainFailure(model.ReasonInvalid, where, err)}
		}
		return Switch{Value: value}
	}
	return Switches{read(annotation.KeyManaged, annotation.ParseManaged), read(annotation.KeyServices, annotation.ParseServices)}
}

// ResolveOptIn returns w with its opt-in and its request for Kubernetes Services. The pod's switches take precedence over
// the namespace's, even if they are invalid.
func ResolveOptIn(w model.Workload, pod, namespace Switches) model.Workload {
	managed := cmp.Or(pod.Managed, namespace.Managed)
	w.OptIn, w.OptInProblem, w.OwnOptIn = managed.Value, managed.Invalid, pod.Managed.Value != annotation.Unset
	switch services := cmp.Or(pod.Services, namespace.Services); {
	case cmp.Or(annotation.OptIn(w.Annotations), pod.Managed.Value) == annotation.Out:
		w.Services = model.WorkloadServices{OptOut: annotation.KeyManaged}
	case pod.Services.Value == annotation.Out:
		w.Services = model.WorkloadServices{OptOut: annotation.KeyServices}
	case services.Value != annotation.Joined:
		w.Services = model.WorkloadServices{Invalid: services.Invalid, Asks: namespace.Services.Value == annotation.Joined}
	default:
		w.Services = model.WorkloadServices{Asks: true, Own: pod.Services.Value == annotation.Joined, ContainerPorts: w.ContainerPorts}
	}
	return w
}
