package handover

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
)

// maxOld is how many old Envoys a node keeps.
const maxOld = 2

// unnamedRelease is the release whose Envoys do not name theirs.
const unnamedRelease = "v0.6.0"

// Reason says why an old Envoy must close its connections.
type Reason string

// The values of Reason.
const (
	TooMany     Reason = "the node has more than two old Envoys"
	TooOld      Reason = "it is from before the previous release"
	HasDeadline Reason = "its pod's grace period ends"
)

// OldEnvoy is an Envoy that only serves the connections that it had when it was replaced.
type OldEnvoy struct {
	// Admin is the path of its admin socket.
	Admin   string
	Release string
	// Since is when its drain began.
	Since time.Time
	// Closing is zero while it may keep its connections for ever.
	Closing Window
	// IsLastAllowed is set if one more old Envoy on the node would close its connections, and IsFromPrevious if the next
	// release would.
	IsLastAllowed, IsFromPrevious bool
}

// drain is what the registrar knows about an old Envoy.
type drain struct {
	since time.Time
	// deadline is zero if there is none.
	deadline time.Time
	// exceeds is when this process found that the node may not keep the Envoy, or zero.
	exceeds time.Time
}

// beginDrain records that an Envoy has closed its listening sockets, now or under an earlier registrar.
func (m *Manager) beginDrain(path string) {
	since := readMarker(path)
	if since.IsZero() {
		since = time.Now()
		if err := writeMarker(path, since); err != nil {
			m.cfg.Log.Warn("cannot record when an Envoy's drain began", "envoy", path, "error", err)
		}
	}
	m.mu.Lock()
	m.drains[path] = &drain{since: since}
	m.mu.Unlock()
	m.cfg.Envoys.SetDraining(path)
}

// SetDeadline records when the old Envoy with this admin socket will be stopped. It ignores other Envoys.
func (m *Manager) SetDeadline(path string, deadline time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if d := m.drains[path]; d != nil {
		d.deadline = deadline
	}
}

// updateDrains recognizes the old Envoys that have reconnected, also if no command reports their drain any more, and
// forgets those that have exited.
func (m *Manager) updateDrains() {
	m.closing.Lock()
	defer m.closing.Unlock()
	envoys := m.cfg.Envoys.Envoys()
	for _, e := range envoys {
		if !e.Draining && !readMarker(e.Admin).IsZero() {
			m.beginDrain(e.Admin)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.drains, func(path string, _ *drain) bool {
		return !slices.ContainsFunc(envoys, func(e cache.Envoy) bool { return e.Admin == path })
	})
}

// ListOld returns the connected old Envoys, the oldest first.
func (m *Manager) ListOld() []OldEnvoy { return m.listOldAt(time.Now()) }

func (m *Manager) hasDrains() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.drains) > 0
}

func (m *Manager) listOldAt(now time.Time) []OldEnvoy {
	if !m.hasDrains() { // the usual case, in which closeOld should cost nothing
		return nil
	}
	envoys := m.cfg.Envoys.Envoys()
	m.mu.Lock()
	defer m.mu.Unlock()
	var old []OldEnvoy
	for _, e := range envoys {
		isListed := slices.ContainsFunc(old, func(o OldEnvoy) bool { return o.Admin == e.Admin }) // its last stream may not have ended yet
		if d := m.drains[e.Admin]; d != nil && e.Draining && !isListed {
			old = append(old, OldEnvoy{Admin: e.Admin, Release: cmp.Or(e.Release, unnamedRelease), Since: d.since})
		}
	}
	slices.SortFunc(old, func(a, b OldEnvoy) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Admin, b.Admin)) })
	hasSuccessor := slices.ContainsFunc(envoys, func(e cache.Envoy) bool { return !e.Draining && !e.Behind })
	kept := 0
	for i, e := range slices.Backward(old) {
		var reason Reason
		switch behind := countReleasesBehind(e.Release, m.cfg.Release); {
		case behind > 1:
			reason = TooOld
		case kept == maxOld:
			reason = TooMany
		default:
			kept++
			old[i].IsLastAllowed, old[i].IsFromPrevious = kept == maxOld, behind == 1
		}
		if !hasSuccessor { // only a deadline justifies a reset while a new connection would fail
			reason = ""
		}
		old[i].Closing = m.planClosing(m.drains[e.Admin], reason, now)
	}
	return old
}

// countReleasesBehind returns at least how many releases lie between a version and the current one, without counting
// patch releases. It is 0 for a newer version, and for a build that belongs to no release.
func countReleasesBehind(version, current string) int {
	major, minor, ok := parseRelease(version)
	currentMajor, currentMinor, currentOK := parseRelease(current)
	switch {
	case !ok || !currentOK || major > currentMajor:
		return 0
	case major == currentMajor:
		return max(0, int(currentMinor)-int(minor))
	}
	return int(currentMajor-major) + int(currentMinor)
}

// parseRelease reads the start of a semantic version. A checkout without tags has the version v0.0.0.
func parseRelease(version string) (major, minor uint16, ok bool) {
	_, err := fmt.Sscanf(version, "v%d.%d", &major, &minor)
	return major, minor, err == nil && (major > 0 || minor > 0)
}
