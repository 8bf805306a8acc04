package explain

import (
	"fmt"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// formatCalledPort returns both numbers of the called port.
func (k *Kube) formatCalledPort(number uint16) string {
	pairs := []portpair.Pair{{Port: number}}
	for _, e := range k.Endpoints {
		pairs = append(pairs, portpair.Pair{Target: e.Target.Port()})
	}
	return portpair.Format(pairs...)
}

// formatPorts returns both numbers of all the Service's ports.
func (k *Kube) formatPorts() string {
	var texts []string
	for _, number := range k.Service.Ports {
		texts = append(texts, portpair.ServiceSide.FormatNumber(fmt.Sprint(number), k.Pairs))
	}
	return strings.Join(texts, ", ")
}

// suggestOtherNumber returns the fix for a call that has the wrong one of a port's two numbers, or "". explain does not follow
// the other number by itself, because a real client would still fail.
func (k *Kube) suggestOtherNumber(number uint16) string {
	side, mistake := portpair.ServiceSide, "a Service at its targetPort"
	if k.Direct {
		side, mistake = portpair.PodSide, "a pod at its Service's port"
	}
	if candidates := side.FormatCandidates(number, k.Pairs); candidates != "" {
		return "a client cannot dial " + mistake + ", so call port " + candidates
	}
	return ""
}
