package setting

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// maxCommandBytes keeps a problem short enough for an event, which would truncate the command.
const maxCommandBytes = 640

// replacePorts returns the key's value with the meant ports in place of the written ones. ok is false if a port has several
// candidates, or if two entries would then have the same port.
func (k Key) replacePorts(meant map[uint16][]uint16) (value string, ok bool) {
	var want []namedPort
	for _, p := range k.listNamedPorts(time.Time{}) {
		if len(meant[p.number]) > 1 {
			return "", false
		}
		if len(meant[p.number]) == 1 {
			p.number = meant[p.number][0]
		}
		want = append(want, p)
	}
	slices.SortFunc(want, func(a, b namedPort) int { return cmp.Compare(a.number, b.number) })
	k.Value = annotation.ReplacePorts(k.Value, func(number uint16) uint16 { return cmp.Or(cmp.Or(meant[number]...), number) })
	return k.Value, len(meant) > 0 && slices.Equal(k.listNamedPorts(time.Time{}), want) // the parser has the last word
}

// suggestCommand returns a colon and the command that stores the result of replacePorts, or "" if there is none.
func (k Key) suggestCommand(meant map[uint16][]uint16) string {
	value, ok := k.replacePorts(meant)
	if strings.Contains(value, "#") { // the API server would reject the command
		return ""
	}
	if command := k.formatCommand(value); ok && command != "" && len(command) <= maxCommandBytes {
		return ": " + command
	}
	return ""
}

// formatCommand returns one line that gives the key a value, or "" for a kind whose pod template cannot be patched.
func (k Key) formatCommand(value string) string {
	object := k.Object
	if object.Kind == "Pod" && k.Name != annotation.KeyFault { // a fault must not outlive its pods
		if kind, name, _ := strings.Cut(k.Workloads[0].Owner, " "); slices.Contains(ListRollingKinds(), kind) {
			object.Kind, object.Name = kind, name
		}
	}
	kubectl := []string{"kubectl"}
	if object.Namespace != "" {
		kubectl = append(kubectl, "-n", object.Namespace)
	}
	entry, _ := json.Marshal(map[string]string{k.Name: value}) // strings cannot fail
	patch := fmt.Sprintf(`{"metadata":{"annotations":%s}}`, entry)
	switch {
	case slices.Contains(ListRollingKinds(), object.Kind):
		patch = fmt.Sprintf(`{"spec":{"template":%s}}`, patch)
	case object.Kind != "Pod" && object.Kind != kindNamespace && object.Kind != kindService:
		return ""
	case !strings.ContainsFunc(value, unicode.IsControl):
		return JoinForShell(append(kubectl, "annotate", "--overwrite", strings.ToLower(object.Kind), object.Name, k.Name+"="+value))
	}
	return JoinForShell(append(kubectl, "patch", strings.ToLower(object.Kind), object.Name, "-p", patch))
}

// ListRollingKinds returns the kinds of workloads that replace their pods when the pod template changes.
func ListRollingKinds() []string { return []string{"Deployment", "StatefulSet", "DaemonSet"} }

// JoinForShell returns the words as a POSIX shell command.
func JoinForShell(words []string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_=./:@"
	quoted := slices.Clone(words)
	for i, word := range words {
		if word == "" || strings.Trim(word, plain) != "" {
			quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}
