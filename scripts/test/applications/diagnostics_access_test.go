package applications

import (
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// checkAccessDiagnostics checks what status, check, explain and the console say about a Namespace's access rules. It
// removes the rules again.
func (s *diagnosedShop) checkAccessDiagnostics(t *testing.T) {
	t.Helper()
	const allow, dryRun = annotation.KeyAllowPrefix + "web", annotation.KeyDryRunPrefix + "web"
	outside := s.pods[2]
	s.PatchPod(t, outside, fmt.Sprintf(`{"status": {"podIP": %q, "podIPs": [{"ip": %[1]q}]}}`, outside.IP()), "status")
	s.Kubectl(t, "annotate", "namespace", "shop", allow+"=8080=ns/ops/sa/*", dryRun+"=6379=none")

	const entry = ` on port 8080 because of "8080=ns/ops/sa/\*" in ` + allow + " on the namespace: "
	const command = ": kubectl annotate --overwrite namespace shop '" + allow + `=8080=ns/ops/sa/\* `
	address := s.pods[0].IP().String() + ":8080"
	for _, target := range []string{"secure", address} {
		s.awaitCommand(t, "explain client "+target, 2, "(^|: )the access rule of shop/web-. denies ns/shop/sa/shop"+entry+"admit it"+command+"ns/shop/sa/shop'")
		s.awaitCommand(t, "explain web-3 "+target, 2, "(^|: )the access rule of shop/web-. denies plaintext from shop/web-3"+entry+".* admit its address"+command+outside.IP().String()+"/32'")
	}
	s.awaitCommand(t, "explain client web", 2, "^web is the Kubernetes Service shop/web: calls are denied at 2 of 3 pods")
	s.awaitCommand(t, "explain named "+address, 2, "denies plaintext from default/named")
	s.awaitCommand(t, "explain client secure:6379", 0, `would deny ns/shop/sa/shop on port 6379 because of "6379=none" in `+dryRun)
	s.awaitCommand(t, "status", 0, `access rule: 8080=ns/ops/sa/\* dry run: 6379=none`)
	s.awaitCommand(t, "console --node -o json", 0, `"access":{"shop/web-1":{"rule":\[{"port":8080`, `"port":80,"health":"healthy","targetPort":8080`)
	s.awaitCommand(t, "check", 0, "namespace rules note: shop/web-3 is not in the mesh, so the access rules of its namespace do not protect it: .*managed=false")
	// The pods do not declare port 8080, but it is the target port of a Service.
	s.awaitCommand(t, "check -o json", 0, `"key": "`+allow+`", "pods": 2, "names": \[ "web" \] }`)

	// The caller's Envoy treats a call to a pod's address as raw TCP, so only the called pod's node knows the reason.
	wait.Until(t, "the call is denied", func() bool {
		got, err := s.client.Curl(t.Context(), "http://"+address+"/")
		return err != nil || !strings.HasPrefix(got.String(), "200")
	})
	s.awaitCommand(t, "console --node -o json", 0, `"caller":"shop/client","dialled":"shop/web:8080","reason":"not allowed"`)

	s.Kubectl(t, "annotate", "namespace", "shop", allow+"-", dryRun+"-")
	s.awaitCommand(t, "explain client secure", 0, "^shop/client reaches")
}
