package outside

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// reportConcurrency is lower than maxEntering, so that reports leave room for starting pods.
const reportConcurrency = 2

// Query selects the content of a report.
type Query struct {
	// Namespace is empty for all namespaces.
	Namespace string
	// SkipOpen saves the search of each pod's sockets. Open is then 0, and connections whose handshake is in progress count as
	// unanswered. The report has no Coverage either.
	SkipOpen bool
}

// Report reads the tables of the selected pods, and returns their namespaces' rows.
func (t *Tracker) Report(q Query) model.OutsideReport {
	report := model.OutsideReport{Node: t.node.cfg.Node, Disabled: !t.node.cfg.Enabled, Since: t.since, PodCallers: map[string]string{}}
	t.mu.Lock()
	all := slices.Collect(maps.Values(t.sandboxes))
	t.mu.Unlock()
	coverage := model.OutsideCoverage{Pods: map[string]model.CountedPod{}}
	var mu sync.Mutex
	var sockets []socketCount
	var group errgroup.Group
	group.SetLimit(reportConcurrency)
	for _, s := range all {
		pod := s.pod.Load()
		if !t.node.isCounted(*pod) || q.Namespace != "" && pod.Namespace != q.Namespace {
			continue
		}
		report.Pods++
		report.PodCallers[pod.Namespace+"/"+pod.Name] = pod.ReportedName()
		group.Go(func() error {
			found := s.refresh(!q.SkipOpen)
			mu.Lock()
			defer mu.Unlock()
			sockets = append(sockets, found...)
			if since := s.since.Load(); since != nil {
				coverage.Pods[pod.Namespace+"/"+pod.Name] = model.CountedPod{Caller: pod.ReportedName(), Since: *since}
			}
			if err := s.findProblem(); err != nil {
				report.Problems = append(report.Problems, fmt.Sprintf("calls of pod %s/%s may be missing or unnamed: %v", pod.Namespace, pod.Name, err))
			}
			return nil
		})
	}
	_ = group.Wait() // there are no errors
	slices.Sort(report.Problems)
	rows := t.node.rows.copyRows(q.Namespace)
	for key, r := range rows {
		report.PodCallers[key.Namespace+"/"+r.pod] = key.Caller
	}
	report.Calls = listCalls(rows, sockets)
	if !q.SkipOpen {
		coverage.Truncated = t.node.rows.listTruncated(q.Namespace)
		report.Coverage = &coverage
	}
	report.Time = time.Now()
	return report
}

// listCalls combines rows, which it modifies, with the state of sockets. An open connection without a row gets one for this
// report, within its caller's limit.
func listCalls(rows map[model.OutsideKey]*row, sockets []socketCount) []model.OutsideCalls {
	byCaller, open, connecting := map[model.OutsideKey]int{}, map[model.OutsideKey]uint64{}, map[model.OutsideKey]uint64{}
	for key := range rows {
		if key.Kind != model.OutsideOther {
			byCaller[toOther(key)]++
		}
	}
	slices.SortFunc(sockets, func(a, b socketCount) int { return a.key.Compare(b.key) })
	for _, s := range sockets {
		if connecting[s.key] += s.connecting; s.open == 0 {
			continue
		}
		if other := toOther(s.key); rows[s.key] == nil {
			if byCaller[other]++; byCaller[other] > maxRowsPerCaller {
				s.key = other
			}
		}
		if rows[s.key] == nil {
			rows[s.key] = &row{}
		}
		rows[s.key].addDetails(s.target)
		open[s.key] += s.open
	}
	calls := make([]model.OutsideCalls, 0, len(rows))
	for key, r := range rows {
		slices.SortFunc(r.addresses, netip.Addr.Compare)
		slices.Sort(r.otherHosts)
		c := model.OutsideCalls{OutsideKey: key, Opened: r.opened, Open: open[key], LastSeen: r.lastSeen, Addresses: r.addresses, OtherHosts: r.otherHosts}
		if key.Protocol == model.OutsideTCP {
			c.Unanswered = r.opened - min(r.opened, r.answered+connecting[key])
			c.LastUnanswered = r.unanswered.findLatest(c.Unanswered)
		}
		calls = append(calls, c)
	}
	slices.SortFunc(calls, func(a, b model.OutsideCalls) int { return a.Compare(b.OutsideKey) })
	return calls
}
