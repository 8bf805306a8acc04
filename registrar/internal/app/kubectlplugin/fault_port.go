package kubectlplugin

import (
	"fmt"
	"io"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/manifest"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// resolvePort replaces a Service's port by the pod's port, which the annotation needs, and says what it has chosen.
// Without the Services, the number is the pod's port.
func (e *faultEdit) resolvePort(s podSelection, services []corev1.Service, notes io.Writer) error {
	if e.Port == 0 {
		return nil
	}
	var pairs []portpair.Pair
	for i := range s.pods {
		pairs = append(pairs, e.listPairs(&s.pods[i], services)...)
	}
	number, note, err := portpair.PodSide.Resolve(e.Port, pairs)
	if err != nil {
		return err
	}
	e.Port = number
	if _, errs := annotation.ParseFaults(map[string]string{annotation.KeyFault: e.String()}, nil); len(errs) > 0 && !e.clears {
		return fmt.Errorf("invalid --port: the mesh uses port %d itself, so %s", e.Port, errs[0].Fix) // readFlags has validated the rest
	}
	if note != "" {
		fmt.Fprintln(notes, "note:", note)
	}
	return nil
}

// listPairs returns a pod's ports. For --clear they include the port of a stored fault, even if the pod lacks that port.
func (e *faultEdit) listPairs(p *corev1.Pod, services []corev1.Service) []portpair.Pair {
	w := manifest.ConvertPod(p)
	listed, _, hasHostname := admission.Ports(w)
	if !hasHostname && !admission.ListsPorts(p.Annotations) {
		listed = nil // the default port applies only to a mesh hostname
	}
	pairs := portpair.ListOwn(w.ContainerPorts, listed)
	for i := range services {
		pairs = append(pairs, portpair.ConvertForwards(manifest.ListForwards(&services[i], p))...)
	}
	if faults, _ := annotation.ParseFaults(p.Annotations, nil); e.clears && faults.Find(e.Port) != nil {
		pairs = append(pairs, portpair.Pair{Target: e.Port})
	}
	return pairs
}
