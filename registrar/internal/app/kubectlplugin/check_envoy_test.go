package kubectlplugin

import (
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
)

// The check explains a data plane pod whose Envoy does not start. The logs of the container envoy are those of real Envoys.
func TestCheckEnvoyStart(t *testing.T) {
	const script = `
case "$*" in
*"get --raw"*portolan-dataplane*) echo '{"items": [{"metadata": {"name": "plane-a"}, "status": {%q: [{"name": %q, %s}]}}]}' ;;
*"get --raw"*) echo '{}' ;;
*"logs "*" plane-a -c "*) log=%q; [ -n "$log" ] && printf 'an earlier line\n%%s\n' "$log" ;;
*"get nodes"*) printf 'node1' ;;
*"get pods"*) printf 'node1 registrar-a\n' ;;
*) echo '[{"name": "version"}]' ;;
esac`
	const (
		exited  = `"state": {"terminated": {"exitCode": 1}}`
		waiting = `"state": {"waiting": {}}, "lastState": {"terminated": {"exitCode": 1}}`
		load    = "Failed to load dynamic module: Failed to load dynamic module: /m.so : /m.so: "
		failed  = "Envoy start FAILED: Envoy in plane-a cannot load the mesh's module: /m.so: "
	)
	for _, tt := range []struct{ container, state, log, want string }{
		{"bootstrap", `"state": {"terminated": {"exitCode": 0}}`, "", "healthy: "},
		{"envoy", `"state": {"running": {}}, "lastState": {"terminated": {"exitCode": 1}}`, "", "healthy: "},
		{"envoy", `"state": {"terminated": {"exitCode": 137}}`, "", "healthy: "},
		{"envoy", waiting, load + "undefined symbol: envoy_dynamic_module_callback_x", failed + "undefined symbol: envoy_dynamic_module_callback_x: run an unmodified Envoy 1.40"},
		{"envoy", exited, load + "failed to map segment from shared object", failed + "failed to map segment from shared object: keep the module on a file system without noexec"},
		{"envoy", exited, load + "cannot open shared object file: No such file or directory", "for the same CPU architecture"},
		{"envoy", exited, "Invalid path: /envoy.yaml", "Envoy in plane-a does not start: Invalid path: /envoy.yaml"},
		{"envoy", exited, "", "the container envoy fails in plane-a: see kubectl -n portolan-system logs plane-a -c envoy"},
		{"dns", waiting, "unknown flag: --hold-file", "the container dns fails in plane-a: unknown flag: --hold-file"},
		{"bootstrap", waiting, "registrar: noexec", "the container bootstrap fails in plane-a: registrar: noexec"},
	} {
		field := map[bool]string{true: "initContainerStatuses", false: "containerStatuses"}[tt.container == "bootstrap"]
		code, out, errText := withKubectl(t, fmt.Sprintf(script, field, tt.container, tt.state, tt.log), "check")
		if (code == report.ExitFailure) == (tt.want == "healthy: ") || !strings.Contains(strings.Join(strings.Fields(out+errText), " "), tt.want) {
			t.Errorf("%+v: exit status %d:\n%s%s", tt, code, out, errText)
		}
	}
}
