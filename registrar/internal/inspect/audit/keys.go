package audit

import (
	"fmt"
	"io"
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// KeyChoice says which of a Namespace's keys for one service apply to a pod, and why.
type KeyChoice struct {
	// Names are the pod's names in order of precedence, up to the last name that has a key. There is at least one.
	Names []PodName `json:"names"`
	// Main is the pod's first name that is not a component's. A node of v0.6.0 omits it.
	Main string `json:"main,omitempty"`
}

// PodName is a name by which a key can select a pod.
type PodName struct {
	Name string `json:"name"`
	// Source is the part of the pod that has the name, such as "app label".
	Source string    `json:"source"`
	Key    KeyResult `json:"key"`
}

func (n PodName) formatKey() string { return annotation.FormatKey(annotation.KeyAllowPrefix, n.Name) }

// KeyResult is what became of the key for one of a pod's names.
type KeyResult string

// The results.
const (
	KeyNotSet  KeyResult = "not set"
	KeyApplies KeyResult = "applies"
	// KeyLimited means that the key applies, but admits no caller that the pod's own keys refuse.
	KeyLimited KeyResult = "limited"
	// KeyIgnored means that the key for an earlier name applies instead.
	KeyIgnored KeyResult = "ignored"
)

// Equal reports whether both choices have the same names and results.
func (c KeyChoice) Equal(other KeyChoice) bool { return slices.Equal(c.Names, other.Names) }

// print names the key that applies. It lists the pod's names only if the choice was not obvious.
func (c KeyChoice) print(w io.Writer, title string) {
	winner := slices.IndexFunc(c.Names, func(n PodName) bool { return n.Key != KeyNotSet })
	switch {
	case len(c.Names) == 0:
	case winner < 0:
		fmt.Fprintf(w, "  %s: %s is not set (the name is from the pods' %s)\n", title, c.Names[0].formatKey(), c.Names[0].Source)
	case len(c.Names) == 1:
		fmt.Fprintf(w, "  %s: %s applies (the name is from the pods' %s)\n", title, c.Names[0].formatKey(), c.Names[0].Source)
	default:
		fmt.Fprintf(w, "  %s: %s applies, because %s is the first of the pods' names that has a key\n", title, c.Names[winner].formatKey(), c.Names[winner].Name)
		for i, n := range c.Names {
			fmt.Fprintf(w, "    %d. %s (%s): %s\n", i+1, n.Name, n.Source, n.Key.describe(i == winner))
		}
	}
}

func (r KeyResult) describe(isWinner bool) string {
	switch {
	case r == KeyNotSet:
		return "no key"
	case r == KeyIgnored:
		return "its key is ignored"
	case r == KeyLimited:
		return "its key applies, but admits no caller that a pod's own rule refuses"
	case isWinner:
		return "its key applies"
	}
	return "its key decides the ports that the earlier key omits"
}
