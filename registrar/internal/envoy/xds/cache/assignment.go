package cache

import "strings"

// AssignmentNames returns the names that a cluster's load assignment can have. The first is the cluster's own name.
//
// Envoy gives a load assignment to both the active and the warming version of a cluster. If a new version needs endpoints
// that the old version cannot use, it must therefore refer to another name.
func AssignmentNames(cluster string) [5]string {
	return [...]string{cluster, cluster + "|variant1", cluster + "|variant2", cluster + "|variant3", cluster + "|variant4"}
}

// FindCluster is the reverse of AssignmentNames.
func FindCluster(assignment string) string {
	suffixes := AssignmentNames("")
	for _, suffix := range suffixes[1:] {
		if cluster, ok := strings.CutSuffix(assignment, suffix); ok {
			return cluster
		}
	}
	return assignment
}
