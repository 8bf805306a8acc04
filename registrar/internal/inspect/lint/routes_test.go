package lint

import (
	"strings"
	"testing"
)

// A route that exceeds the share by itself is only a warning, because the cluster may not enforce shares.
func TestRouteExceedsShare(t *testing.T) {
	t.Parallel()
	manifest := `apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: pay, namespace: ops}
spec:
  parentRefs: [{group: endpoint.aether.io, kind: MeshService, name: pay}]
  rules: # warning: does not fit into the share of 16 MiB
  - matches: [` + strings.Repeat("{path: {type: RegularExpression, value: '/[a-z]{300}'}},", 64) + `]
    backendRefs: [{group: endpoint.aether.io, kind: MeshService, name: pay, port: 80}]
`
	wantMarked(t, manifest, lintText(manifest).Findings)
}
