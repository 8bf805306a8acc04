package check

import (
	"context"
	"fmt"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// checkCapacity warns of nodes on which a rollout of the data plane would preempt a pod.
func checkCapacity(ctx context.Context, f ClusterFacts) *Result {
	full, err := f.API.FullNodes(ctx)
	if err != nil {
		return reportWarnings(describeUnchecked(", because the nodes or the pods of all namespaces cannot be listed", err))
	}
	if len(full) == 0 {
		return &Result{}
	}
	nodes := make([]string, len(full))
	for i, n := range full {
		nodes[i] = fmt.Sprintf("%s (%s)", n.Name, strings.Join(n.Lacks, ", "))
	}
	// All nodes are named, because each of them needs an action.
	return reportWarnings(Finding{
		Cause: "no room for the next data plane pod on " + strings.Join(nodes, ", "), Fix: "an upgrade preempts an application pod there unless you move one first",
	})
}

// checkImage warns while a node could pull the default image name from a public registry.
func checkImage(_ context.Context, f ClusterFacts) *Result {
	own, err := f.readOwnWorkloads()
	if err != nil {
		return reportWarnings(describeUnchecked(", because the mesh's DaemonSets and Deployments cannot be listed", err))
	}
	if len(own.Pulling) == 0 {
		return &Result{}
	}
	return reportWarnings(Finding{
		Cause: fmt.Sprintf("a node that lacks the image %s pulls it from Docker Hub, where this project does not publish it, for %s", kubectl.DefaultImage, text.JoinNames(own.Pulling)),
		Fix:   "use your own registry, or set image.pullPolicy=Never (with Kustomize, add the component imported-image)",
	})
}
