package model

import (
	"fmt"
	"slices"
)

// JudgeOrder returns why the manual does not permit a POST to have reached a server this often, or "" if it does.
func (h *History) JudgeOrder(c Call, arrivals int) string {
	isRefusal := slices.Contains([]Result{Denied, Limited, Aborted, NoRoute, NoPod, Unreachable, Refused}, c.Result)
	switch {
	case arrivals > 1:
		return fmt.Sprintf("it arrived %d times", arrivals)
	case arrivals == 1 && isRefusal:
		return "it arrived, although the mesh refused it"
	case arrivals == 0 && (c.Result == Served || c.Result == Unawaited && !h.mayFail(c)):
		return "it was lost"
	}
	return ""
}

// mayFail reports whether a client that had awaited the response could have got a failure.
func (h *History) mayFail(c Call) bool {
	return slices.ContainsFunc([]Result{Closed, Unreachable, TimedOut}, func(result Result) bool {
		c.Result = result
		return h.JudgeCall(c) == ""
	})
}
