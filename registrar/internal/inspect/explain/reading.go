package explain

import (
	"fmt"
	"slices"
	"strings"
)

// Reading says what a short target turned out to mean.
type Reading string

// The readings, in the order in which they are tried.
const (
	ReadAsKubeService Reading = "kubernetesService"
	ReadAsMeshService Reading = "meshService"
	ReadAsFlatName    Reading = "flatName"
	ReadAsPod         Reading = "pod"
	// ReadAsNothing means that nothing has the name. The call is then explained as a call to a mesh name.
	ReadAsNothing Reading = "nothing"
)

// describeMeaning starts the verdict with what a short target means.
func (t callTarget) describeMeaning(call Call) finding {
	if call.Reading == "" {
		return finding{}
	}
	return finding{step: targetStep, cause: call.Label() + " is " + t.meaning, mention: asReading}
}

// formatMeaning returns the Service or pod that a short target means.
func (k *Kube) formatMeaning(call Call) string {
	switch {
	case k.Service == nil:
		return "the pod " + k.Endpoints[0].formatName() + " at " + call.Host
	case k.Service.Hostname != "":
		return "a pod of the Kubernetes Service " + k.Service.Name
	}
	return "the Kubernetes Service " + k.Service.Name
}

// formatMeshMeaning returns the mesh service or pod that a short target means.
func (f Facts) formatMeshMeaning() string {
	switch {
	case f.Call.Reading == ReadAsPod:
		return "the pod " + f.Call.Host
	case f.Service == nil:
		return "interpreted as a mesh hostname"
	case f.Call.Reading == ReadAsFlatName:
		return "the short hostname of the mesh service " + f.Service.Name
	}
	return "the mesh service " + f.Service.Name
}

// describeReading says why the call is not explained as a call to a Kubernetes Service, if that question arises.
func (f Facts) describeReading() finding {
	s := finding{step: targetStep, text: f.Call.Label() + " is interpreted as the mesh hostname " + f.Call.Host}
	switch short := f.Call.IsShort(); {
	case short && f.Call.Unverified != "":
		s.notes = []string{"a Kubernetes Service or a pod may have that name: " + f.Call.Unverified}
	case f.Call.Reading == ReadAsPod:
	case short && (f.Call.Reading != "" || f.Caller.Services):
		s.text += ", because no Kubernetes Service has that name"
		if f.Call.Reading != "" {
			s.notes = []string{"the application must use the full mesh hostname"}
		}
	case f.Call.Foreign && f.Caller.ServicesOff != "":
		s.text, s.notes = f.Call.Host+" is outside the mesh", []string{"the caller does not use the mesh for Services: " + f.Caller.ServicesOff}
	default:
		return finding{}
	}
	return s
}

// checkAmbiguity doubts a call whose mesh hostname may not lead where the user expects.
func (f Facts) checkAmbiguity() finding {
	s := finding{step: nameStep, mention: ifWorks}
	switch {
	case f.Service == nil:
	case f.Call.Scheme != "" && f.Call.IsShort(): // a URL comes from an application's configuration, so it is no abbreviation
		return s.doubt("in a URL, "+f.Call.Label()+" resolves only if the pod has a search domain for it", "write "+f.Call.Host)
	case f.Service.Merged != "":
		return s.doubt(f.Service.Merged, "").suggest(f.Service.Merged).observe("unrelated workloads may form the service %s", f.Service.Name)
	}
	return s
}

// isGuess reports whether a short name led to a service outside the caller's namespace. The user may not mean that
// service, so the answer must not advise changing it.
func (f Facts) isGuess() bool {
	return f.Call.Reading == ReadAsFlatName && f.Service != nil && !strings.HasPrefix(f.Service.Name, f.Caller.namespace()+"/")
}

// suggestFullName replaces the advice about a guessed service.
func (f Facts) suggestFullName() string {
	namespace, name, _ := strings.Cut(f.Service.Name, "/")
	_, domain, _ := strings.Cut(f.Call.Host, ".")
	return "if you mean this service, explain " + f.Call.withPort(fmt.Sprintf("%s.%s.%s", name, namespace, domain))
}

// withholdAdvice returns the facts without the advice that they contain about the pods of a guessed service.
func (f Facts) withholdAdvice() Facts {
	if !f.isGuess() {
		return f
	}
	f.Pods = slices.DeleteFunc(slices.Clone(f.Pods), func(p Pod) bool { return p.Outside })
	for i, p := range f.Pods {
		if p.Fault != "" {
			f.Pods[i].Fault = "it has a problem with this port: " + f.suggestFullName()
		}
	}
	return f
}
