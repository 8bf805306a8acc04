package kubectlplugin

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
)

// Every run of kubectl gets the flags for impersonation, so that no request has the user's own permissions.
func TestImpersonation(t *testing.T) {
	t.Parallel()
	flags := []string{"--as=jane", "--as-group=dev", "--as-group=cn=on call,o=shop", "--as-uid=7"}
	script := `printf '%%s|' "$@" > %[1]s/$$; shift 4
case "$*" in
"get nodes"*) echo node1 True ;;
"get pods -n portolan-system"*) echo node1 registrar-a ;;
"get pod web "*) printf 'shop/web node1' ;;
"get deploy/web "*) echo '{"spec":{"selector":{"matchLabels":{"app":"web"}}}}' ;;
"get pods --selector=app=web "*) echo '{"items":[` + renderTapPod("web-1", "Running", "") + `]}' ;;
*) exit 1 ;;
esac`
	for args, want := range map[string]string{
		"access -n shop": "exec", "check": "exec", "explain -n shop web payments": "exec", "outside -n shop": "exec",
		"reconnect -A": "exec", "status": "exec", "top -n shop --interval=1ms": "exec", "version": "exec", "ca status": "get",
		"tap -n shop deploy/web": "port-forward", "fault -n shop deploy/web --clear": "get",
	} {
		dir := t.TempDir()
		_, _, errText := withKubectl(t, fmt.Sprintf(script, dir), slices.Concat(strings.Fields(args), flags)...)
		runs, _ := filepath.Glob(dir + "/*")
		var verbs []string
		for _, file := range runs {
			words, err := os.ReadFile(file)
			rest, ok := strings.CutPrefix(string(words), strings.Join(flags, "|")+"|")
			if err != nil || !ok {
				t.Errorf("%s: ran kubectl %s (%v)", args, words, err)
			}
			verb, _, _ := strings.Cut(rest, "|")
			verbs = append(verbs, verb)
		}
		if !slices.Contains(verbs, want) {
			t.Errorf("%s: ran %q, want %s: %s", args, verbs, want, errText)
		}
	}
}

// kubectl ignores an empty --as, as from an unset shell variable, and would use the user's own permissions.
func TestEmptyImpersonation(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--as", "--as-group", "--as-uid"} {
		if code, _, errText := withKubectl(t, "echo ran >&2; exit 1", "check", flag, ""); code != 1 || !strings.Contains(errText, flag+`" flag: must not be empty`) {
			t.Errorf("%s: exit status %d, %q", flag, code, errText)
		}
	}
}

// A printed command keeps the impersonation, and a shell reads its flags unchanged.
func TestImpersonationInPrintedCommand(t *testing.T) {
	t.Parallel()
	ca := clusterCA{&kubectl.Cluster{Namespace: "mesh", Impersonation: []string{"--as=jane", "--as-group=on call"}}}
	if got, want := ca.DescribeRootsCommand(), "kubectl --as=jane '--as-group=on call' -n mesh get "; !strings.HasPrefix(got, want) {
		t.Errorf("got %s, want it to start with %s", got, want)
	}
}
