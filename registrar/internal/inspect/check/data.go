package check

import "encoding/json"

// defineListCheck returns a check that judges a list of facts: a node's own list in the registrar, and the lists of all
// nodes together in the kubectl plugin. A node with an empty list does not report the check. The list is sent as JSON in
// Result.Data, and another release may read it, so T can gain fields but must not change them.
func defineListCheck[T any](id string, list func(NodeFacts) []T, judge func([]T) Result) definition {
	onNode := func(f NodeFacts) *Result {
		items := list(f)
		if len(items) == 0 {
			return nil
		}
		out := judge(items)
		var err error
		if out.Data, err = json.Marshal(items); err != nil {
			return reportWarning(notChecked + ", because the node's data cannot be encoded: " + err.Error())
		}
		return &out
	}
	merge := func(results []Result, nodes int) Result {
		var all []T
		for _, r := range results {
			var items []T
			if err := json.Unmarshal(r.Data, &items); err != nil {
				out := mergeFindings(results, nodes) // what each node found by itself
				out.Warnings = append(out.Warnings, notChecked+" across nodes, because a node's data is invalid: use the kubectl plugin of the cluster's version")
				return out
			}
			all = append(all, items...)
		}
		return judge(all)
	}
	return definition{id: id, onNode: onNode, merge: merge}
}
