package setting

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
)

// maxCommandBytes keeps a problem short enough for an event, which would truncate the command.
const maxCommandBytes = 640

// entryStart matches the port at the start of an entry, in the syntax of every key.
var entryStart = regexp.MustCompile(`((?:^|[;,\n])\s*)(\d+)(\s*=|[ \t]+[^\s,;])`)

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
	k.Value = entryStart.ReplaceAllStringFunc(k.Value, func(text string) string {
		parts := entryStart.FindStringSubmatch(text)
		if number, _ := port.ParseNumber(parts[2]); len(meant[number]) > 0 {
			return fmt.Sprint(parts[1], meant[number][0], parts[3])
		}
		return text
	})
	return k.Value, len(meant) > 0 && slices.Equal(k.listNamedPorts(time.Time{}), want) // the parser has the last word
}

// suggestCommand returns a colon and the command that stores the result of replacePorts, or "" if there is none.
func (k Key) suggestCommand(meant map[uint16][]uint16) string {
	value, ok := k.replacePorts(meant)
	if command := k.formatCommand(value); ok && command != "" && len(command) <= maxCommandBytes {
		return ": " + command
	}
	return ""
}

// formatCommand returns one line that gives the key a value, or "" for a kind whose pod template cannot be patched.
func (k Key) formatCommand(value string) string {
	object := k.Object
	if object.Kind == "Pod" && k.Name != annotation.KeyFault { // a fault must not outlive its pods
		if kind, name, _ := strings.Cut(k.Workloads[0].Owner, " "); hasTemplate(kind) {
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
	case hasTemplate(object.Kind):
		patch = fmt.Sprintf(`{"spec":{"template":%s}}`, patch)
	case object.Kind != "Pod" && object.Kind != kindNamespace && object.Kind != kindService:
		return ""
	case !strings.ContainsFunc(value, unicode.IsControl):
		return JoinForShell(append(kubectl, "annotate", "--overwrite", strings.ToLower(object.Kind), object.Name, k.Name+"="+value))
	}
	return JoinForShell(append(kubectl, "patch", strings.ToLower(object.Kind), object.Name, "-p", patch))
}

func hasTemplate(kind string) bool {
	return kind == "Deployment" || kind == "StatefulSet" || kind == "DaemonSet"
}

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
