package source

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// podServices holds the parts of a pod's object that matter for Kubernetes Services.
type podServices struct {
	labels         map[string]string
	containerPorts []uint16
}

func readPodServices(p *corev1.Pod) podServices {
	ports := admission.ListServingPorts(listContainerPorts(p.Spec.Containers), listContainerPorts(p.Spec.InitContainers))
	return podServices{labels: p.Labels, containerPorts: ports}
}

func listContainerPorts(containers []corev1.Container) (out []admission.ContainerPort) {
	for _, c := range containers {
		restartPolicy := string(ptr.Deref(c.RestartPolicy, ""))
		for _, p := range c.Ports {
			out = append(out, admission.ContainerPort{Number: uint16(p.ContainerPort), Protocol: string(p.Protocol), RestartPolicy: restartPolicy})
		}
	}
	return out
}
