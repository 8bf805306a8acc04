package admission

import (
	"errors"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// An unknown or pending annotation is only a warning, unless it keeps the pod out of the mesh or breaks it.
func TestSeverity(t *testing.T) {
	t.Parallel()
	findOutside := func(annotations map[string]string) model.Problem {
		_, problems := Rules{}.Outside(model.Workload{Running: true, Annotations: annotations})
		return problems[0]
	}
	for p, want := range map[model.Problem]bool{
		findOutside(map[string]string{annotation.KeyPorts: "80", annotation.KeyWeight + "s": "1"}): true,
		findOutside(map[string]string{annotation.KeyPorts + "s": "80"}):                            false,
		compareSettings(model.Pod{}, model.Pod{Weight: 2}, model.Workload{})[0]:                    true,
		staysInMesh(model.Problem{Cause: "it opted out"}):                                          true,
		MarkedPortTaken(model.PortMode15009):                                                       true,
		CaptureFailed(errors.New("no table")):                                                      false,
		Refused(errors.New("invalid"))[0]:                                                          false,
	} {
		if (p.Severity == model.SeverityWarning) != want {
			t.Errorf("%+v: want %t", p, want)
		}
	}
}
