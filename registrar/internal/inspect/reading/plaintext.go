package reading

import (
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// PlaintextNotCounted is the entry in Reading.PodProblems for a pod in Reading.Uncounted.
const PlaintextNotCounted = "its plaintext connections are not counted: if this persists, check the registrar's log"

// datePlaintext returns a reading's plaintext counts with times by the local clock. The node knows at most when the last
// connection was opened, so the node's previous reading adds when connections were last open, or when a count last grew.
func datePlaintext(r, previous Reading, now time.Time) []status.PlaintextCount {
	type key struct {
		service string
		port    uint16
	}
	earlier := map[key]status.PlaintextCount{}
	for _, c := range previous.Plaintext {
		earlier[key{c.Service, c.Port}] = c
	}
	date := func(reported, known time.Time, grew bool) time.Time {
		switch {
		case !reported.IsZero():
			return status.FindLatest(known, now.Add(reported.Sub(r.Time)))
		case grew && r.Time.Sub(previous.Time) <= traffic.RateWindow:
			return now
		}
		return known
	}
	out := slices.Clone(r.Plaintext)
	for i, c := range out {
		was := earlier[key{c.Service, c.Port}]
		out[i].LastAdmitted = date(c.LastAdmitted, was.LastAdmitted, c.Admitted > was.Admitted)
		out[i].LastRefused = date(c.LastRefused, was.LastRefused, c.Refused > was.Refused)
		if c.Open > 0 {
			out[i].LastAdmitted = now
		}
	}
	return out
}
