package cache

import (
	"slices"
	"strings"
)

const (
	// maxReason is how many bytes of a rejection's text are kept and logged.
	maxReason = 1024
	// maxLoggedNames limits the number of names in one log record.
	maxLoggedNames = 8
)

// retryGroup is a group of resources from a rejected response that is sent again by itself, to find the valid
// resources and get them acknowledged. Envoy does not report which resources of a rejected response it applied,
// and after a reconnect it would not list them.
type retryGroup struct {
	views []*view
	since uint64
}

// takeFlight removes and returns the unacknowledged response if it has the nonce. Otherwise it returns nil.
func (s *subscription) takeFlight(nonce string) *flight {
	f := s.flight
	if f == nil || f.nonce != nonce {
		return nil
	}
	s.flight = nil
	for i := range f.views {
		f.views[i].v.inFlight = false
	}
	return f
}

func (s *subscription) acknowledgeLocked(f *flight) {
	s.forgetRejectionLocked("")
	for i := range f.views {
		v := f.views[i].v
		if v.gone {
			continue
		}
		v.acked = f.views[i].version
		v.ackedSeq = f.seq
		v.rejected = versionUnknown
		v.early = false
		s.forgetRejectionLocked(v.e.key.Name)
		s.store.waits.recheck(v.e.key)
		if v.acked == versionGone && !v.named && !v.dirty {
			s.forgetLocked(v)
		}
	}
}

// rejectLocked records a rejection of each bad view, queues the rest for a retry, and returns the bad views' names.
// cause supplies the client, the reason and the time.
func (s *subscription) rejectLocked(f *flight, bad, rest []*view, cause *Rejection) []string {
	names := make([]string, 0, len(bad))
	for _, v := range bad {
		names = append(names, v.e.key.Name)
		s.markRejectedLocked(v, f, cause)
	}
	if len(bad) == 0 {
		s.recordRejectionLocked("", versionUnknown, cause)
		half := (len(rest) + 1) / 2
		s.addRetryGroupLocked(rest[:half], f)
		s.addRetryGroupLocked(rest[half:], f)
	} else {
		s.addRetryGroupLocked(rest, f)
	}
	return names
}

// findRejected splits the views of a rejected response. bad holds the views that the reason names, or the
// response's only view.
func (s *subscription) findRejected(f *flight, reason string) (bad, rest []*view) {
	alive := make([]*view, 0, len(f.views))
	names := make([]string, 0, len(f.views))
	for i := range f.views {
		if v := f.views[i].v; !v.gone {
			v.sent = versionUnsure
			alive = append(alive, v)
			names = append(names, v.e.key.Name)
		}
	}
	if len(f.views) == 1 {
		return alive, nil
	}
	named := namesIn(reason, names)
	for i, v := range alive {
		if named[i] {
			bad = append(bad, v)
		} else {
			rest = append(rest, v)
		}
	}
	return bad, rest
}

// markRejectedLocked records that the client rejected the version of v
// that f carried.
func (s *subscription) markRejectedLocked(v *view, f *flight, cause *Rejection) {
	at, _ := slices.BinarySearchFunc(f.views, v.e.key.Name,
		func(sent sentView, name string) int { return strings.Compare(sent.v.e.key.Name, name) })
	v.rejected = f.views[at].version
	if v.early {
		v.early = false
		s.rejectedEarly = append(s.rejectedEarly, v)
	} else {
		v.rejectedSeq = f.seq
	}
	s.recordRejectionLocked(v.e.key.Name, v.rejected, cause)
	s.store.waits.recheck(v.e.key)
}

func (s *subscription) recordRejectionLocked(name, version string, cause *Rejection) {
	r := s.rejections[name]
	if r == nil {
		s.store.recheckBehindLocked()
		r = &Rejection{Key: Key{Kind: s.kind, Name: name}, Stream: cause.Stream, Node: cause.Node}
		s.rejections[name] = r
	}
	r.Version, r.Reason = version, cause.Reason
	r.At = cause.At
	r.Count++
}

func (s *subscription) forgetRejectionLocked(name string) {
	if s.rejections[name] == nil {
		return
	}
	delete(s.rejections, name)
	s.store.recheckBehindLocked()
}

func (s *subscription) addRetryGroupLocked(views []*view, f *flight) {
	if len(views) == 0 {
		return
	}
	for _, v := range views {
		v.inRetryGroup = true
	}
	s.retryGroups = append(s.retryGroups, retryGroup{views: views, since: f.since})
}

// nextRetryGroup removes and returns the views of the next retry group, except for views that have been sent
// since or will be sent when their gate opens.
func (s *subscription) nextRetryGroup() []*view {
	next := s.retryGroups[0]
	s.retryGroups = slices.Delete(s.retryGroups, 0, 1)
	return slices.DeleteFunc(next.views, func(v *view) bool {
		if v.dirty {
			v.inRetryGroup = false
		}
		return v.gone || !v.inRetryGroup
	})
}

// namesIn reports which of names the text mentions. A name that is only part of
// a longer mentioned name does not count.
func namesIn(text string, names []string) []bool {
	found := make([]bool, len(names))
	order := make([]int, len(names))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return len(names[b]) - len(names[a]) })
	taken := make([]bool, len(text))
	for _, i := range order {
		name := names[i]
		for from := 0; name != ""; {
			at := strings.Index(text[from:], name)
			if at < 0 {
				break
			}
			at += from
			end := at + len(name)
			if !taken[at] && isWholeName(text, at, end) {
				found[i] = true
				for j := at; j < end; j++ {
					taken[j] = true
				}
			}
			from = at + 1
		}
	}
	return found
}

// isWholeName reports whether text[at:end] is not part of a longer name.
func isWholeName(text string, at, end int) bool {
	if at > 0 && (isNameByte(text[at-1]) || strings.IndexByte("./|", text[at-1]) >= 0) {
		return false
	}
	if end == len(text) {
		return true
	}
	if strings.IndexByte(".:/|", text[end]) >= 0 { // joins two parts of a name, or follows it
		return end+1 == len(text) || !isNameByte(text[end+1])
	}
	return !isNameByte(text[end])
}

func isNameByte(b byte) bool {
	return b == '_' || b == '-' || (b >= '0' && b <= '9') || (b >= 'a' && b <= 'z') || (b >= 'A' && b <= 'Z')
}
