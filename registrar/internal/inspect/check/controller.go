package check

import (
	"context"
	"fmt"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// controllerStartTimeout is how long a new controller may take to pass its readiness probe.
const controllerStartTimeout = 30 * time.Second

// checkController fails if a controller cannot reach the API server, which its readiness probe tests. One such pod is enough,
// because a rollout that it blocks keeps the older pods, which may have no probe.
func checkController(ctx context.Context, f ClusterFacts) *Result {
	unready, err := f.API.ListUnreadyControllers(ctx)
	if err != nil {
		return reportWarnings(describeUnchecked(", because the mesh's pods cannot be listed", err))
	}
	var blocked []string
	for _, p := range unready {
		if time.Since(p.Started) > controllerStartTimeout {
			blocked = append(blocked, p.Name)
		}
	}
	if len(blocked) == 0 {
		return nil
	}
	return &Result{Problems: []Finding{{
		Cause: text.JoinNames(blocked) + " cannot use the API server, so failed nodes may keep their endpoints, and routes may get no status",
		Fix:   fmt.Sprintf("allow the pods' egress to it in all network policies, and see kubectl -n %s logs %s", f.API.Namespace, blocked[0]),
	}}}
}
