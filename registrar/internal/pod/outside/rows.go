package outside

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The limits of a node's rows.
const (
	// maxRowsPerCaller excludes the caller's row of the kind model.OutsideOther.
	maxRowsPerCaller = 64
	maxRows          = 2000
)

// sharedResource is the name of maxRows among the node's shares.
const sharedResource model.SharedResource = "outside-calls"

type row struct {
	opened, answered uint64
	lastSeen         time.Time
	unanswered       unansweredLog
	// pod made the latest call. It lets users select the row by a Job that has finished.
	pod string
	// addresses and otherHosts have the latest last.
	addresses  []netip.Addr
	otherHosts []string
}

func (r *row) addDetails(t target) {
	if t.key.Kind == model.OutsideHost || t.key.Kind == model.OutsideService {
		r.addresses = appendLatest(r.addresses, model.MaxOutsideDetails, t.Addr())
		r.otherHosts = appendLatest(r.otherHosts, model.MaxOutsideDetails, t.otherHosts...)
	}
}

// rows holds the counts of a node. It is safe for concurrent use.
type rows struct {
	losses fairshare.Losses

	mu    sync.Mutex
	byKey map[model.OutsideKey]*row
	// byCaller counts the rows that maxRowsPerCaller limits. Its keys are results of toOther.
	byCaller map[model.OutsideKey]int
	usage    fairshare.Usage
	series   seriesTotals
	// evicted has, for each namespace, when the latest row that it has lost would have expired.
	evicted map[string]time.Time
	// nextExpiry is no later than the expiry of any row.
	nextExpiry time.Time
}

func newRows(hostLabel bool) *rows {
	return &rows{
		byKey: map[model.OutsideKey]*row{}, byCaller: map[model.OutsideKey]int{}, evicted: map[string]time.Time{},
		series: seriesTotals{hostLabel: hostLabel, byLabels: map[seriesLabels]*seriesTotal{}},
	}
}

// toOther returns the key of the row for the caller's destinations beyond a limit.
func toOther(key model.OutsideKey) model.OutsideKey {
	return model.OutsideKey{Namespace: key.Namespace, Caller: key.Caller, Kind: model.OutsideOther}
}

// add applies increments. Named destinations get the free rows first, because a scan of addresses would take them all.
func (rs *rows) add(increments []increment) {
	slices.SortStableFunc(increments, func(a, b increment) int { return a.key.Compare(b.key) })
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.expireLocked()
	for _, in := range increments {
		if in.opened > 0 {
			in.key = rs.ensureLocked(in.key)
		}
		r := rs.byKey[in.key]
		if r == nil { // a late answer for a destination without a row
			continue
		}
		r.opened += in.opened
		answered := min(in.answered, r.opened-r.answered)
		r.answered += answered
		rs.series.add(in.key, in.opened, answered)
		if in.opened > 0 {
			r.addDetails(in.target)
			r.pod = in.pod
		}
		rs.touchLocked(r, in.lastSeen)
		r.unanswered = r.unanswered.update(r.opened-r.answered, r.lastSeen)
	}
}

// ensureLocked returns the key of an existing or new row in which calls with this key count.
func (rs *rows) ensureLocked(key model.OutsideKey) model.OutsideKey {
	if rs.byKey[key] != nil {
		return key
	}
	other := toOther(key)
	if key != other && rs.byCaller[other] >= maxRowsPerCaller && (key.Kind == model.OutsideAddress || !rs.dropAddressLocked(other)) {
		return rs.ensureLocked(other)
	}
	if len(rs.byKey) >= maxRows {
		donor, ok := rs.usage.FindDonor(key.Namespace)
		if !ok && key != other {
			rs.recordLoss(key.Namespace)
			return rs.ensureLocked(other)
		}
		if !ok && rs.usage.Held(key.Namespace) > 0 {
			donor = key.Namespace
		}
		// Without a donor, each row belongs to a different namespace.
		oldest, r := rs.findOldestLocked(func(k model.OutsideKey) bool { return donor == "" || k.Namespace == donor })
		rs.evicted[oldest.Namespace] = r.lastSeen.Add(model.OutsideRetention)
		rs.recordLoss(oldest.Namespace)
		rs.removeLocked(oldest)
	}
	rs.byKey[key] = &row{}
	rs.countLocked(key, 1)
	return key
}

// dropAddressLocked removes a caller's least recently used address, and reports whether it had one. Otherwise yesterday's addresses
// would hide a host that is blocked now. The row other marks the loss, but gains no calls, because they would look like new ones.
func (rs *rows) dropAddressLocked(other model.OutsideKey) bool {
	key, dropped := rs.findOldestLocked(func(k model.OutsideKey) bool { return k.Kind == model.OutsideAddress && toOther(k) == other })
	if dropped == nil {
		return false
	}
	rs.removeLocked(key)
	r := rs.byKey[rs.ensureLocked(other)]
	r.pod = cmp.Or(r.pod, dropped.pod)
	rs.touchLocked(r, dropped.lastSeen)
	return true
}

// findOldestLocked returns the least recently used of the selected rows, or nil.
func (rs *rows) findOldestLocked(selects func(model.OutsideKey) bool) (key model.OutsideKey, oldest *row) {
	for k, r := range rs.byKey {
		if selects(k) && (oldest == nil || r.lastSeen.Before(oldest.lastSeen)) {
			key, oldest = k, r
		}
	}
	return key, oldest
}

func (rs *rows) touchLocked(r *row, seen time.Time) {
	if seen.After(r.lastSeen) {
		r.lastSeen = seen
	}
	if expiry := r.lastSeen.Add(model.OutsideRetention); expiry.Before(rs.nextExpiry) {
		rs.nextExpiry = expiry
	}
}

func (rs *rows) recordLoss(namespace string) {
	rs.losses.Record(model.Excess{
		Namespace: namespace, Resource: sharedResource, Effect: model.ShareDropped, Message: fmt.Sprintf(
			"the node has %d rows of calls outside the mesh, so this namespace's oldest rows are dropped and its new destinations count as other", maxRows),
	}.WithFix("find the workloads with many destinations with `kubectl portolan outside`"))
}

func (rs *rows) removeLocked(key model.OutsideKey) {
	delete(rs.byKey, key)
	rs.countLocked(key, -1)
}

// countLocked accounts for an added or removed row.
func (rs *rows) countLocked(key model.OutsideKey, change int) {
	rs.usage.Add(key.Namespace, change)
	rs.series.countRows(key, change)
	if other := toOther(key); key != other {
		if rs.byCaller[other] += change; rs.byCaller[other] == 0 {
			delete(rs.byCaller, other)
		}
	}
}

func (rs *rows) expireLocked() {
	now := time.Now()
	if now.Before(rs.nextExpiry) {
		return
	}
	rs.nextExpiry = now.Add(model.OutsideRetention)
	maps.DeleteFunc(rs.evicted, func(_ string, expiry time.Time) bool { return !now.Before(expiry) })
	for key, r := range rs.byKey {
		if expiry := r.lastSeen.Add(model.OutsideRetention); !now.Before(expiry) {
			rs.removeLocked(key)
		} else if expiry.Before(rs.nextExpiry) {
			rs.nextExpiry = expiry
		}
	}
}

// listTruncated returns the namespaces that lack an evicted row which would not have expired yet. It checks only one namespace,
// unless that is empty.
func (rs *rows) listTruncated(namespace string) (out []string) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for name, expiry := range rs.evicted {
		if (namespace == "" || name == namespace) && time.Now().Before(expiry) {
			out = append(out, name)
		}
	}
	slices.Sort(out)
	return out
}

// copyRows returns the rows of a namespace, or of all namespaces if namespace is empty.
func (rs *rows) copyRows(namespace string) map[model.OutsideKey]*row {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.expireLocked()
	out := map[model.OutsideKey]*row{}
	for key, r := range rs.byKey {
		if namespace == "" || key.Namespace == namespace {
			out[key] = &row{r.opened, r.answered, r.lastSeen, slices.Clone(r.unanswered), r.pod, slices.Clone(r.addresses), slices.Clone(r.otherHosts)}
		}
	}
	return out
}
