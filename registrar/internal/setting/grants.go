package setting

import "github.com/portolan-mesh/portolan/api/access"

// Grant is an Admission at one pod. Nodes send it to the kubectl plugin.
type Grant struct {
	Admission

	Source *RuleSource `json:"source"`
}

// Edit is a command that changes one key. Grants has the indexes of the grants that it fulfills, in ascending order.
type Edit struct {
	Command string
	Grants  []int
}

// MergeGrants returns one command for each key, because a command replaces the key's whole value. A command applies AdmitCall
// to the rule, on the pod template or the Namespace, and changes no other port or service. Grants without such a command are skipped.
func MergeGrants(grants []Grant) (edits []Edit) {
	type target struct {
		key   Key
		index int
	}
	targets := map[string]*target{} // by a command that names the key and its object
	for i, g := range grants {
		k, ok := g.Source.planAdmission(g.Admission)
		id := ""
		if ok {
			id = k.formatCommand("")
		}
		if id == "" {
			continue
		}
		if targets[id] == nil {
			targets[id], edits = &target{k, len(edits)}, append(edits, Edit{Grants: []int{i}})
			continue
		}
		t := targets[id]
		g.Source = g.Source.withKey(t.key)
		if more, ok := g.Source.planAdmission(g.Admission); ok && more.formatCommand("") == id {
			t.key = more
		} else if g.IsRefused() {
			continue
		}
		edits[t.index].Grants = append(edits[t.index].Grants, i)
	}
	for _, t := range targets {
		edits[t.index].Command = t.key.formatCommand(t.key.Value)
	}
	return edits
}

// IsRefused reports whether the pod's rule refuses the call, whatever its request is.
func (g Grant) IsRefused() bool {
	if g.Source == nil {
		return false
	}
	rule, err := g.Source.resolveRule(g.IsDryRun)
	return err != nil || rule.Decide(g.Call).Result == access.Refused
}
