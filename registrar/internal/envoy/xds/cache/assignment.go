package cache

import "strings"

// AssignmentNames returns the names that a cluster's load assignment can have. The first is the cluster's own name.
//
// Envoy gives a load assignment to both the active and the warming version of a cluster. If a new version needs endpoints
// that the old version cannot use, it must therefore refer to another name.
func AssignmentNames(cluster string) [4]string {
	return [...]string{cluster, cluster + variantMark + "1", cluster + variantMark + "2", cluster + variantMark + "3"}
}

const variantMark = "|variant"

// FindCluster is the reverse of AssignmentNames.
func FindCluster(assignment string) string {
	for _, suffix := range []string{variantMark + "1", variantMark + "2", variantMark + "3"} {
		if cluster, ok := strings.CutSuffix(assignment, suffix); ok {
			return cluster
		}
	}
	return assignment
}
