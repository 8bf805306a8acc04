package collect

import (
	"slices"
	"strings"
)

// Readiness says why pods cannot join the mesh on this node. Each field holds a problem and its fix, or "".
type Readiness struct {
	DataPlane, Sockets, Roots, Chain string
}

// Describe returns all problems, or "" if pods can join.
func (r Readiness) Describe() string {
	problems := []string{r.DataPlane, r.Sockets, r.Roots, r.Chain}
	return strings.Join(slices.DeleteFunc(problems, func(s string) bool { return s == "" }), "; ")
}
