package setting

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// FaultPreview predicts what a fault would do to one pod, before it is set.
type FaultPreview struct {
	annotation.Fault

	Workload Workload
	// Services are the namespace's Services. It is nil if they are unknown.
	Services map[string]model.KubeService
	// HTTPPorts are the entries of the Namespace's annotation.KeyHTTPPorts.
	HTTPPorts []annotation.PortSelector
	// IsAlwaysHTTP is set if the fault's port is among model.Pod.ListHTTPPorts.
	IsAlwaysHTTP bool
}

// Review returns an error if the pod would ignore the fault, and warnings for the calls that the fault misses or that it
// affects unexpectedly.
func (p FaultPreview) Review() []model.Problem {
	w := p.Workload
	if slices.Contains(w.ListTCPPorts(), p.Port) {
		return []model.Problem{{
			Cause: fmt.Sprintf("pod %s declares it as tcp, and a fault needs requests", w.Object.Name),
			Fix:   "choose an HTTP port, or remove =tcp from " + annotation.KeyPorts,
		}}
	}
	k := Key{Object: w.Object, Name: annotation.KeyFault, Value: p.String(), Workloads: []Workload{w}}
	if found := k.ExplainMissingPorts(k.ListMissingPorts(time.Time{}), k.ListPairs()); len(found) > 0 {
		return []model.Problem{{Severity: found[0].Severity, Cause: "the fault may have no effect", Detail: found[0].Detail, Fix: "pass a port on which the pod listens"}}
	}
	own, _ := annotation.ParseBalancing(w.Pod)
	var found []model.Problem
	if len(w.Listed) > 0 || p.Services == nil {
		found = p.reviewEjection(own.Find(p.Port))
	}
	forwards := slices.DeleteFunc(slices.Clone(w.Forwards), func(f model.Forward) bool { return f.Target != p.Port })
	for _, f := range forwards {
		found = append(found, p.reviewForward(f, own.Find(p.Port))...)
	}
	isListed := slices.ContainsFunc(w.Listed, func(q port.Port) bool { return q.Number == p.Port })
	if len(forwards) == 0 && !isListed && p.Services != nil && !p.IsAlwaysHTTP {
		found = append(found, newWarning(fmt.Sprintf("no Service leads to port %d, and calls to a pod IP are raw TCP without a headless Service, so the fault has no effect", p.Port),
			"list the port in "+annotation.KeyPorts))
	}
	return found
}

// reviewForward reviews the calls through one port of a Service. own holds the pod's balancing settings.
func (p FaultPreview) reviewForward(f model.Forward, own annotation.Balancing) (found []model.Problem) {
	s := p.Services[f.Service]
	calls := fmt.Sprintf("calls to port %d of the Service %s are raw TCP", f.Number, f.Service)
	switch protocol := services.FindDeclared(f.Service, f.ServicePort, p.HTTPPorts, f.Target); {
	case p.IsAlwaysHTTP:
	case protocol == port.TCP:
		return []model.Problem{newWarning(calls+", so they get no fault", fmt.Sprintf("if they are HTTP, list port %d in %s", p.Port, annotation.KeyPorts))}
	case protocol == port.Unknown:
		found = append(found, newWarning(calls+" and get no fault, unless a route names that port", "if they are HTTP, set appProtocol: http"))
	}
	if len(s.ClusterIPs) == 0 { // its clients choose the pod, so none is ejected
		return found
	}
	byPort, _ := s.ParseBalancing()
	return append(found, p.reviewEjection(byPort.Find(f.Number).Or(own))...)
}

func (p FaultPreview) reviewEjection(b annotation.Balancing) []model.Problem {
	// A gRPC call gets the abort as a gRPC status, and only Unauthenticated, PermissionDenied and ResourceExhausted do not count.
	if b.EjectAfter() == 0 || slices.Contains([]uint32{0, http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests}, p.Abort) {
		return nil
	}
	calls := "requests"
	if p.Abort < http.StatusInternalServerError || p.Abort == http.StatusNotImplemented {
		calls = "gRPC calls"
	}
	return []model.Problem{{
		Severity: model.SeverityWarning, Cause: "aborted " + calls + " count toward eject-after",
		Detail: fmt.Sprintf("after %d in a row, the caller's node ejects the pod for its other callers too", b.EjectAfter()),
	}}
}

func newWarning(cause, fix string) model.Problem {
	return model.Problem{Severity: model.SeverityWarning, Cause: cause, Fix: fix}
}
