package check

import (
	"context"
	"fmt"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
)

// checkSigner fails if no signer runs. A registrar notices that only when a pod already waits, or a renewal is overdue.
func checkSigner(_ context.Context, f ClusterFacts) *Result {
	own, err := f.readOwnWorkloads()
	if err != nil {
		return reportWarnings(describeUnchecked(", because the mesh's DaemonSets and Deployments cannot be listed", err))
	}
	if !own.IsSignerDown {
		return nil
	}
	return &Result{Problems: []Finding{{
		Cause:  "no signer runs, so new pods may not start",
		Detail: "a pod waits if its ServiceAccount is new to its node, and no certificate is renewed",
		Fix:    fmt.Sprintf("see kubectl -n %s describe deployment %s", f.API.Namespace, kubectl.Signer),
	}}}
}
