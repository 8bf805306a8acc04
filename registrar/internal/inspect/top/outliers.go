package top

import (
	"fmt"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// selectOutliers returns the outliers of the selected services. A pod's port is listed once, even if several lead to it.
func (q *Query) selectOutliers(all []reading.Outlier) (out []reading.Outlier) {
	seen := map[[2]string]bool{}
	for _, o := range all {
		if key := [2]string{o.Pod, o.TargetPort}; !seen[key] && q.selects(traffic.Flow{Service: o.Service, Port: o.Port}) {
			seen[key], out = true, append(out, o)
		}
	}
	return out
}

// formatOutliers returns a warning for the first outliers.
func (r Report) formatOutliers() (lines []string) {
	for i, o := range r.Outliers {
		if i == maxShownProblems {
			return append(lines, "more pods are slow or failing: --by pod lists them first")
		}
		lines = append(lines, fmt.Sprintf("pod %s is %s on port %s:", o.Pod, o.Kind, o.TargetPort), gap+o.Description+" of "+o.Service)
	}
	return lines
}
