package top

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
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

// markOutliers names the outliers in the rows of their services and ports.
func markOutliers(rows []Row, outliers []reading.Outlier, q Query) {
	byService := map[string][]reading.Outlier{}
	for _, o := range outliers {
		byService[o.Service] = append(byService[o.Service], o)
	}
	for i, row := range rows {
		for _, o := range byService[row.Namespace+"/"+row.Service] {
			if !q.Routes && (row.Port == o.Port || q.By == ByService && (q.Port == "" || q.Port == o.Port)) {
				rows[i].addOutlier(o)
			}
		}
	}
}

// markPodOutliers is like markOutliers, for the rows of the pods' own ports.
func markPodOutliers(pods []PodRow, outliers []reading.Outlier) {
	byPort := map[[2]string]reading.Outlier{}
	for _, o := range outliers {
		byPort[[2]string{o.Pod, o.TargetPort}] = o
	}
	for _, pod := range pods {
		for i, port := range pod.Ports {
			if o, ok := byPort[[2]string{pod.formatKey(), port.Port}]; ok {
				pod.Ports[i].addOutlier(o)
			}
		}
	}
}

func (r *Row) addOutlier(o reading.Outlier) {
	names := &r.FailingPods
	if o.Kind == reading.SlowPod {
		names = &r.SlowPods
	}
	if _, name := splitKey(o.Pod); !slices.Contains(*names, name) {
		*names = append(*names, name)
	}
}

// describeOutliers returns the row's notes about its outliers.
func (r Row) describeOutliers() (notes []string) {
	if len(r.FailingPods) > 0 {
		notes = append(notes, "failing pod: "+status.JoinNames(r.FailingPods))
	}
	if len(r.SlowPods) > 0 {
		notes = append(notes, "slow pod: "+status.JoinNames(r.SlowPods))
	}
	return notes
}

// formatOutliers returns a warning for the first outliers.
func (r Report) formatOutliers() (lines []string) {
	for i, o := range r.Outliers {
		if i == maxShownProblems {
			return append(lines, "more pods are slow or failing: --by pod lists them first")
		}
		lines = append(lines, makePrintable(fmt.Sprintf("pod %s is %s on port %s: %s of %s", o.Pod, o.Kind, o.TargetPort, o.Description, o.Service)))
	}
	return lines
}
