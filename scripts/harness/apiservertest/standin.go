package apiservertest

import (
	"fmt"
	"strings"
)

// FormatStandIn returns a CRD with a status and no schema, for a kind of another project whose name ends in "Policy". scope is
// Namespaced or Cluster.
func FormatStandIn(apiVersion, kind, scope string) string {
	group, version, _ := strings.Cut(apiVersion, "/")
	plural := strings.ToLower(strings.TrimSuffix(kind, "y")) + "ies"
	return fmt.Sprintf(`
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %[1]s.%[2]s, annotations: {api-approved.kubernetes.io: unapproved}}
spec:
  group: %[2]s
  scope: %[5]s
  names: {plural: %[1]s, kind: %[4]s}
  versions:
  - {name: %[3]s, served: true, storage: true, subresources: {status: {}}, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
`, plural, group, version, kind, scope)
}
