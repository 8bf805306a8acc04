package admission

import (
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/testdata"
)

// The events of a pod keep the reasons that they have in earlier releases.
func TestSurface(t *testing.T) {
	reasons := []string{
		ReasonInvalid, ReasonPending, ReasonUnknown, ReasonUnmeshed, ReasonNotListening, ReasonProtocol,
		ReasonInvalidAccess, ReasonNotEnforced, ReasonPolicyBlocks, ReasonTargetClosed, ReasonMerged,
		ReasonIsolated, ReasonEgressBypassed, ReasonPortsOpened, ReasonPortTaken, ReasonMisplaced, ReasonUnusedKey, ReasonOverriddenKey,
		ReasonUndeclaredPort, ReasonRuleRefused, ReasonDryRunRefused, ReasonLimitsRefused, ReasonIngressBypassed,
		ReasonIneffective, ReasonUncounted,
	}
	if err := testdata.CheckSurface("reason", func(name string) bool { return slices.Contains(reasons, name) }); err != nil {
		t.Error(err)
	}
}
