package netconf

import (
	"fmt"
	"slices"
	"strings"

	"github.com/containernetworking/cni/pkg/types"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// Args are the K8S_* pairs of CNI_ARGS.
type Args map[string]string

// Namespace returns the pod's namespace, "" if the runtime does not pass it.
func (a Args) Namespace() string { return a[cniv1.ArgNamespace] }

// Pod returns namespace/name for messages, "" if the runtime does not pass them.
func (a Args) Pod() string {
	if a[cniv1.ArgName] == "" {
		return ""
	}
	return a.Namespace() + "/" + a[cniv1.ArgName]
}

// ParseArgs parses CNI_ARGS: pairs separated by semicolons, in any order, of which it keeps
// the K8S_* ones. With an error (CNI code 4) it still returns the valid pairs.
func ParseArgs(text string) (Args, error) {
	args := Args{}
	var err error
	for pair := range strings.SplitSeq(text, ";") {
		if pair == "" {
			continue
		}
		key, value, ok := strings.Cut(pair, "=")
		if !ok || key == "" {
			err = types.NewError(types.ErrInvalidEnvironmentVariables, fmt.Sprintf("CNI_ARGS: %.60q is not a KEY=VALUE pair", pair), "")
			continue
		}
		if strings.HasPrefix(key, "K8S_") {
			args[key] = value
		}
	}
	return args, err
}

// Decision is what the plugin decides about a pod without the registrar.
type Decision uint8

// The decisions. The zero value is Ask.
const (
	// Ask leaves the decision to the registrar. If the registrar is unavailable, the pod starts unmeshed
	// unless it is labeled or has an access rule.
	Ask Decision = iota
	// Join is for a pod that opts in by its own annotations: it starts meshed or not at
	// all.
	Join
	// Pass is for a pod outside the mesh: the registrar is not called.
	Pass
)

// Decide evaluates the bypass list and the pod's annotations. It also returns the reason.
func (c Config) Decide(args Args) (Decision, string) {
	if ns := args.Namespace(); ns != "" && slices.Contains(c.BypassNamespaces, ns) {
		return Pass, "namespace " + ns + " is in bypassNamespaces"
	}
	switch annotation.OptIn(c.Annotations) {
	case annotation.Out:
		return Pass, "annotation " + annotation.KeyManaged + " keeps it out"
	case annotation.Joined:
		return Join, "annotations ask for the mesh"
	case annotation.Unset:
	}
	return Ask, "annotations neither opt in nor out"
}
