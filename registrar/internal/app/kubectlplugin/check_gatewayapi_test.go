package kubectlplugin

import (
	"fmt"
	"strings"
	"testing"
)

// A CRD that hides a route from the mesh is a warning. One that cannot be read, or that no route needs, is not.
func TestCheckGatewayAPI(t *testing.T) {
	const script = `
case "$*" in
*metadata.name%%3Dgrpcroutes*) %s ;;
*/v1alpha2/grpcroutes*) echo '{"items": [{"metadata": {"namespace": "shop", "name": "pay"}, "spec": {"parentRefs": [{"kind": "%s"}]}}]}' ;;
*"get --raw"*) echo '{}' ;;
*"get nodes"*) echo node1 ;;
*"get pods"*) echo node1 registrar-a ;;
*) echo '[{"name": "version"}]' ;;
esac`
	const old = `echo '{"items": [{"spec": {"versions": [{"name": "v1alpha2", "served": true}]}}]}'`
	for _, tt := range []struct {
		command, parent, want string
		code                  int
	}{
		{old, "Service", "warning: the GRPCRoute CRD (unknown release) does not serve v1, so the mesh ignores every GRPCRoute; this can affect shop/pay", 2},
		{old, "Gateway", "note: the GRPCRoute CRD (unknown release) does not serve v1", 0},
		{"echo Forbidden >&2; exit 1", "Service", "not tested, because Gateway API's CRDs or routes cannot be listed: Forbidden", 0},
	} {
		code, out, _ := withKubectl(t, fmt.Sprintf(script, tt.command, tt.parent), "check", "--strict")
		if code != tt.code || !strings.Contains(out, "Gateway API") || !strings.Contains(out, tt.want) {
			t.Errorf("want %q, got exit status %d:\n%s", tt.want, code, out)
		}
	}
}
