package collect

import (
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Readiness says why pods cannot join the mesh on this node. Each field holds a problem and its fix, or "".
type Readiness struct {
	DataPlane, Chain error
	Sockets          model.Problem
	Roots            string
}

// Describe returns all problems, or "" if pods can join.
func (r Readiness) Describe() string {
	problems := []string{text.ErrorText(r.DataPlane), r.Sockets.String(), r.Roots, text.ErrorText(r.Chain)}
	return strings.Join(slices.DeleteFunc(problems, func(s string) bool { return s == "" }), "; ")
}
