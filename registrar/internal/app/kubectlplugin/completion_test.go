package kubectlplugin

import (
	"io"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
)

// Under the completer's name, the plugin prints what kubectl expects: one choice per line, and then cobra's directive,
// which is 0 to complete file names, 4 not to, and 6 to also append no space.
func TestCompleter(t *testing.T) {
	t.Parallel()
	program := writeKubectl(t, `
case "$*" in
"config get-contexts -o name") printf '%s\n' dev arn:aws:eks:cluster/prod ;;
"get namespaces -o name") printf 'namespace/%s\n' default shop ;;
"--kubeconfig=k --context=dev get nodes -o name") printf 'node/%s\n' node1 node2 ;;
"get deployments,statefulsets,daemonsets -n shop -o name") printf '%s\n' deployment.apps/web statefulset.apps/db ;;
"get deployments,statefulsets,daemonsets,pods -o name") echo pod/web-1; echo 'Error from server (Forbidden): deployments' >&2; exit 1 ;;
"get deployments,statefulsets,daemonsets,pods -n shop -o name") printf '%s\n' deployment.apps/payments pod/checkout-1 pod/payments-1 ;;
"get deployments,statefulsets,daemonsets,services -n shop -o name") printf '%s\n' deployment.apps/web service/cart service/web ;;
"get services -n shop -o name") printf 'service/%s\n' cart web ;;
"get deploy -n shop -o name") printf 'deployment.apps/%s\n' payments web ;;
"get sa -n shop -o name") printf 'serviceaccount/%s\n' default web ;;
"get nodes -o name") echo node/node1 ;;
*) echo pod/partial; echo "connection refused" >&2; exit 1 ;;
esac`)
	for line, want := range map[string]string{
		"ex":                                   "explain :4",
		"status --out":                         "--output :4",
		"status -o ":                           "text json yaml :4",
		"top --by ":                            "service port caller pod :4",
		"top --sort ":                          "failed refused rate p50 p95 p99 name :4",
		"check --context ":                     "dev arn:aws:eks:cluster/prod :4",
		"access -n s":                          "shop :4",
		"check --mesh-namespace=d":             "default :4",
		"--context dev status --kubeconfig k ": "node1 node2 :4",
		"explain ":                             "web-1 :4",
		"explain -n shop pay":                  "payments payments-1 :4",
		"explain shop/c":                       "shop/checkout-1 :4",
		"explain -n shop web ":                 "cart web :4",
		"explain shop/web c":                   "cart :4",
		"explain -n shop web cart ":            ":4",
		"fault -n shop pay":                    "payments payments-1 :4",
		"tap -n shop deploy/":                  "deploy/payments deploy/web :4",
		"tap -n other shop/":                   ":4",
		"reconnect -n shop sa/w":               "sa/web :4",
		"outside -n shop ":                     "db web :4",
		"access -n shop ":                      "db web :4",
		"access -n shop web ":                  ":4",
		"top -n shop ":                         "cart web :4",
		"fault --from ":                        "mesh :4",
		"fault --from n":                       "ns/default/sa/ ns/shop/sa/ :6",
		"fault --from ns/s":                    "ns/shop/sa/ :6",
		"fault -n other --from ns/shop/sa/":    "ns/shop/sa/default ns/shop/sa/web :4",
		"ca rotate --skip-node ":               "node1 :4",
		"explain --context unreachable ":       ":4",
		"check ":                               ":4",
		"check --kubeconfig ":                  ":0",
		"lint -f ":                             ":0",
		"lint -f a.yaml ":                      ":0",
	} {
		var out, errText strings.Builder
		code := run(program, append([]string{"bin/" + completerName + ".exe"}, strings.Split(line, " ")...), &out, &errText)
		var got []string
		for choice := range strings.Lines(out.String()) {
			got = append(got, strings.Fields(choice)[0]) // a description may follow
		}
		if code != 0 || strings.Join(got, " ") != want || errText.Len() > 0 {
			t.Errorf("%q: exit status %d, %q, %q; want %q", line, code, got, errText.String(), want)
		}
	}
}

// The completion scripts are for the plugin's executable, and the filter for control characters leaves them intact.
func TestCompletionScripts(t *testing.T) {
	t.Parallel()
	for _, shell := range []string{"bash", "zsh", "fish", "powershell"} {
		var unfiltered strings.Builder
		process.Execute(NewCommand(process.Streams{}, ""), []string{"completion", shell}, &unfiltered, io.Discard)
		if code, out, _ := withKubectl(t, "", "completion", shell); code != 0 || out != unfiltered.String() || !strings.Contains(out, " for "+pluginName) {
			t.Errorf("%s: exit status %d:\n%s", shell, code, out)
		}
	}
}
