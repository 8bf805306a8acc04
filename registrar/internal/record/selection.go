package record

import "time"

// Selection says which calls Envoy records. It records a call once if any part selects it. The zero value selects none.
type Selection struct {
	Node NodeSelection
	// Pods has the shares for single pods, by Record.Attachment.
	Pods map[string]Shares
	// CountsByPod turns on Envoy's statistics by pod. It selects no record.
	CountsByPod bool
}

// NodeSelection selects calls of all pods.
type NodeSelection struct {
	All, Failed bool
	// Traced selects the requests with a sampled traceparent.
	Traced bool
}

// Includes reports whether Envoy sends this record whatever the pod's Shares are.
func (s NodeSelection) Includes(r Record) bool {
	if s.All || s.Failed && r.Failed() {
		return true
	}
	trace, ok := r.Trace()
	return s.Traced && ok && trace.IsSampled()
}

// Shares are the random fractions, from 0 to 1, of a pod's calls, its failed calls and its slow requests. Envoy draws
// for each separately. It takes more calls for failed than Record.Failed does, such as an application's 404.
type Shares struct {
	All, Failed, Slow float64
	// SlowFrom is the duration from which a request is slow. Envoy compares whole milliseconds.
	SlowFrom time.Duration
}
