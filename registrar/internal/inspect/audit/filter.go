package audit

import (
	"fmt"
	"net/netip"
	"slices"
	"time"
)

// clockTolerance allows for the difference between the clocks of a node and the API server.
const clockTolerance = time.Minute

// KeepSince removes the callers that were last seen before cutoff. Callers with undated calls stay, because a rule
// without them could cause an outage.
func (r *Report) KeepSince(cutoff time.Time) {
	undated := false
	r.editCallers(func(s *Seen) {
		if undated = undated || s.Undated; s.Undated {
			return
		}
		if s.LastPassed.Before(cutoff) {
			s.Passed, s.Limited, s.WouldBeLimited, s.LastPassed = 0, 0, 0, time.Time{}
		}
		if s.LastRefused.Before(cutoff) {
			s.Refused, s.LastRefused = 0, time.Time{}
		}
	})
	if undated {
		r.Warnings = append(r.Warnings, "--since keeps the callers whose calls have no known time, as after a registrar's restart")
	}
	if cutoff.Before(r.Since.Add(-clockTolerance)) {
		r.Warnings = append(r.Warnings, fmt.Sprintf("callers from before %s may be missing, despite --since", formatTime(r.Since)))
	}
	r.cutoff, r.Since = cutoff, pickLater(r.Since, cutoff)
	for i := range r.Services {
		r.Services[i].Since = pickLater(r.Services[i].Since, cutoff)
	}
}

// NamePods sets Seen.Pod for the plaintext clients for whose address lookup returns a name. A pod that was created after
// a client's last call has only inherited the address, so neither its name nor its identity is reported.
func (r Report) NamePods(lookup func(netip.Addr) (name string, created time.Time)) {
	r.editCallers(func(s *Seen) {
		switch name, created := lookup(s.Caller.Address); {
		case name == "":
		case s.wasLastSeenBefore(created):
			s.Pod, s.PodJoined = "", time.Time{}
		default:
			s.Pod, s.PodJoined = name, time.Time{}
		}
	})
}

// wasLastSeenBefore reports whether all of the caller's calls are known to precede t.
func (s Seen) wasLastSeenBefore(t time.Time) bool {
	return !s.Open && !s.Undated && t.Sub(pickLater(s.LastPassed, s.LastRefused)) > clockTolerance
}

// editCallers calls edit for each caller. It then removes the identities that are no longer expected, and the callers
// without calls.
func (r Report) editCallers(edit func(*Seen)) {
	for _, service := range r.Services {
		for i, p := range service.Ports {
			isAdmittedPod := map[netip.Addr]bool{}
			for j := range p.Callers {
				s := &p.Callers[j]
				edit(s)
				isAdmittedPod[s.Caller.Address] = s.Pod != "" && s.GotThrough()
			}
			for j, s := range p.Callers {
				p.Callers[j].PlaintextFrom = slices.DeleteFunc(s.PlaintextFrom, func(a netip.Addr) bool { return !isAdmittedPod[a] })
			}
			service.Ports[i].Callers = slices.DeleteFunc(p.Callers, func(s Seen) bool { return !s.GotThrough() && s.Refused == 0 })
		}
	}
}
