package setting

import (
	"fmt"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func resolveFaults(w Workload, a *model.PodAccess) {
	a.Faults, _ = annotation.ParseFaults(w.Pod, w.ListTCPPorts())
}

func describeFaults(p Pod) (rows Rows) {
	for _, f := range p.Access.Faults {
		row := Row{Port: f.Port, Key: annotation.KeyFault, Name: "injected fault", Text: f.String(), State: Active, IsDisruptive: true}
		if !f.IsActive(p.Now) {
			row.State = Expired
		}
		rows = append(rows, row)
	}
	return rows
}

// DescribeFaultEffect returns a fault's main effect on some requests, as in "aborts every request with 503".
func DescribeFaultEffect(f annotation.Fault, requests string) string {
	if f.Abort > 0 {
		return fmt.Sprintf("aborts %s with %d", requests, f.Abort)
	}
	return fmt.Sprintf("delays %s by %s", requests, f.Delay)
}

// GetFaultOrigin returns where every fault is written, which a rule or a limit stores in its entries instead.
func GetFaultOrigin() access.Origin { return access.Origin{Key: annotation.KeyFault} }

func listFaultPorts(k Key, now time.Time) (ports []namedPort) {
	faults, _ := annotation.ParseFaults(map[string]string{k.Name: k.Value}, nil)
	for _, f := range faults {
		if f.IsActive(now) && !k.isOnNamespace() {
			ports = append(ports, namedPort{number: f.Port})
		}
	}
	return ports
}

func reviewFaults(n Namespace) (found []model.Problem) {
	for _, w := range n.Workloads {
		faults, invalid := annotation.ParseFaults(w.Pod, w.ListTCPPorts())
		found = append(found, reportInvalid(w.Object, invalid)...)
		if len(faults) > 0 && n.Scope == SomeWorkloads {
			found = append(found, model.Problem{
				Reason: model.ReasonMisplaced, Severity: model.SeverityWarning, Object: w.Object, Key: annotation.KeyFault,
				Cause: annotation.KeyFault + " in a manifest gives the fault to every pod that is created from it",
				Fix:   annotation.SuggestFix(annotation.KeyFault, 0, ""),
			})
		}
	}
	return found
}
