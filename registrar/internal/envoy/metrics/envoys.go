package metrics

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/admin"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// oldWait is how long anyone waits for an old Envoy's statistics. Its previous ones are used after that.
	oldWait = time.Second
	// oldMaxAge is how old they get if nobody asks for them, and so what is lost if the Envoy is killed.
	oldMaxAge = 30 * time.Second
	// scrapeTimeout is how long the page keeps a series that an old Envoy no longer has, so that its last value is scraped.
	scrapeTimeout = 5 * time.Minute
)

// Connected is an Envoy that is connected to the registrar. Its fields are as in cache.Envoy.
type Connected struct {
	Admin            string
	Draining, Behind bool
}

// Envoys decides which of the node's Envoys is read, and adds the calls of the Envoys that it has replaced. It is safe for
// concurrent use.
//
// Each old Envoy has separate series, which start at 0. A sum of several Envoys would decrease when the registrar restarts
// after one has exited, and Prometheus would then count all earlier calls again.
type Envoys struct {
	link string
	list func() []Connected
	log  *slog.Logger

	mu sync.Mutex
	// current is the admin socket of the node's Envoy, and old holds the others by theirs.
	current string
	old     map[string]*oldEnvoy
}

// oldEnvoy is an Envoy that was replaced. It outlives the process while its ledger has series.
type oldEnvoy struct {
	ledger ledger
	// isRunning is false while the Envoy is disconnected, or is the node's Envoy again.
	isRunning, hasBaseline bool
	// isUsed is the last argument of NoteUse.
	isUsed bool
	// requested is when the latest read began, and done is closed when it has ended.
	requested time.Time
	done      chan struct{}
}

// NewEnvoys returns the Envoys of a node. link is the path that should lead to the admin socket of the node's Envoy.
func NewEnvoys(link string, list func() []Connected, log *slog.Logger) *Envoys {
	return &Envoys{link: link, list: list, log: log, old: map[string]*oldEnvoy{}}
}

// Run takes the first reading of each old Envoy, and keeps the readings recent, until ctx is canceled.
func (e *Envoys) Run(ctx context.Context) {
	for e.link != "" && sleep.For(ctx, time.Second) {
		e.refresh(ctx, oldMaxAge)
	}
}

// FindCurrent returns the admin socket of the Envoy that accepts the node's connections.
func (e *Envoys) FindCurrent() admin.Socket { return admin.Socket(e.selectCurrent(e.list())) }

// UsedCounters calls the method of that name for that Envoy.
func (e *Envoys) UsedCounters(ctx context.Context, filter string) (map[string]int, error) {
	return e.FindCurrent().UsedCounters(ctx, filter)
}

// selectCurrent follows the link, unless it leads to an Envoy that is old or disconnected. Outside Kubernetes, an old
// Envoy's own socket can be at that path.
func (e *Envoys) selectCurrent(envoys []Connected) string {
	target, err := os.Stat(e.link)
	linked := slices.IndexFunc(envoys, func(one Connected) bool {
		socket, _ := os.Lstat(one.Admin)
		return err == nil && os.SameFile(socket, target)
	})
	if linked >= 0 && !envoys[linked].Draining {
		return envoys[linked].Admin
	}
	for _, one := range envoys {
		if _, err := os.Lstat(one.Admin); err == nil && !one.Draining && !one.Behind {
			return one.Admin
		}
	}
	return e.link
}

// NoteUse takes the progress of a drain. It reads an Envoy that has just become unused, because that Envoy is about to exit,
// and has only now counted its last connection.
func (e *Envoys) NoteUse(ctx context.Context, socket string, isUsed bool) {
	e.mu.Lock()
	o := e.old[socket]
	isLast := o != nil && o.isUsed && !isUsed
	if o != nil {
		o.isUsed = isUsed
	}
	e.mu.Unlock()
	if isLast {
		e.refresh(ctx, maxAge) // a read in progress may have begun too early
		e.refresh(ctx, 0)
	}
}

// refresh reads the old Envoys whose readings are older than age, waits briefly for the reads in progress, and returns the
// socket of the node's Envoy.
func (e *Envoys) refresh(ctx context.Context, age time.Duration) admin.Socket {
	var reads []chan struct{}
	var deadline time.Time
	e.mu.Lock()
	e.updateLocked(time.Now())
	for socket, o := range e.old {
		if !o.isRunning {
			continue
		}
		if o.done == nil && (time.Since(o.requested) >= age || !o.hasBaseline && time.Since(o.requested) >= maxAge) {
			o.requested, o.done = time.Now(), make(chan struct{})
			go e.readOld(context.WithoutCancel(ctx), socket, o)
		}
		if end := o.requested.Add(oldWait); o.done != nil && time.Now().Before(end) {
			if reads = append(reads, o.done); end.After(deadline) {
				deadline = end
			}
		}
	}
	current := e.current
	e.mu.Unlock()
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for _, done := range reads {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	return admin.Socket(current)
}

// updateLocked follows the connected Envoys. One that was the node's Envoy is old even before it drains.
func (e *Envoys) updateLocked(now time.Time) {
	envoys, former := e.list(), e.current
	e.current = e.selectCurrent(envoys)
	running := map[string]bool{}
	for _, one := range envoys {
		o := e.old[one.Admin]
		if one.Admin == "" || one.Admin == e.current || !one.Draining && one.Admin != former && (o == nil || !o.isRunning) {
			continue
		}
		if running[one.Admin] = true; o == nil {
			e.old[one.Admin] = &oldEnvoy{ledger: ledger{}, isUsed: true}
		}
	}
	for socket, o := range e.old {
		o.isRunning = running[socket]
		maps.DeleteFunc(o.ledger, func(_ string, a *account) bool {
			if !o.isRunning {
				a.markLost(now)
			}
			return a.hasExpired(now)
		})
		o.hasBaseline = o.hasBaseline && o.isRunning // the ledger has just dropped the unchanged series
		if !o.isRunning && len(o.ledger) == 0 {
			delete(e.old, socket)
		}
	}
}

// readOld records an old Envoy's call statistics.
func (e *Envoys) readOld(ctx context.Context, socket string, o *oldEnvoy) {
	var page []reading
	body, err := admin.Socket(socket).OpenPrometheus(ctx, allCallStatistics)
	if err == nil {
		page, err = parseReadings(body)
		_ = body.Close()
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	close(o.done)
	o.done = nil
	switch {
	case err != nil: // expected when it exits, and status reports one that hangs
		e.log.Debug("cannot read an old Envoy's statistics", "envoy", socket, "error", err)
	case o.isRunning:
		o.ledger.record(page, !o.hasBaseline, time.Now())
		o.hasBaseline = true
	}
}

// addOld returns a page of the node's Envoy with the series of the old Envoys that match its filter. isScraped omits
// those that were lost before the latest scrapes.
func (e *Envoys) addOld(page io.Reader, filter string, isScraped bool) (io.Reader, error) {
	added, lost, err := e.listLines(filter, isScraped)
	if err != nil || len(added)+len(lost) == 0 {
		return page, err
	}
	var out bytes.Buffer
	var needed []*account
	header := ""
	// The series of a metric must be adjacent.
	finishMetric := func() {
		for _, line := range added[header] {
			out.WriteString(line + "\n")
		}
		delete(added, header)
	}
	err = visitLines(page, func(line string) {
		if strings.HasPrefix(line, "# TYPE ") {
			finishMetric()
			header = line
		}
		name, _, _ := strings.CutLast(line, " ")
		needed = append(needed, lost[name]...)
		out.WriteString(line + "\n")
	})
	finishMetric()
	for _, header = range slices.Sorted(maps.Keys(added)) {
		out.WriteString(header + "\n")
		finishMetric()
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, a := range needed {
		a.needed = time.Now()
	}
	return &out, err
}

// listLines returns the lines for addOld by their header, and the lost series by their key.
func (e *Envoys) listLines(filter string, isScraped bool) (lines map[string][]string, lost map[string][]*account, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.old) == 0 {
		return nil, nil, nil
	}
	selected, err := regexp.Compile(filter)
	if err != nil {
		return nil, nil, err
	}
	lines, lost = map[string][]string{}, map[string][]*account{}
	for socket, o := range e.old {
		name := formatEnvoyLabel(socket)
		for key, a := range o.ledger {
			if !a.lost.IsZero() {
				lost[key] = append(lost[key], a)
			}
			metric, _, _ := strings.Cut(strings.TrimPrefix(a.header, "# TYPE "+callPrefix), " ")
			isHidden := !a.lost.IsZero() && isScraped && time.Since(a.lost) >= scrapeTimeout
			if !isHidden && selected.MatchString(stats.Prefix+"."+metric+".") {
				lines[a.header] = append(lines[a.header], a.formatLines(name)...)
			}
		}
	}
	return lines, lost, nil
}

// formatEnvoyLabel returns the value of an old Envoy's label.
func formatEnvoyLabel(socket string) string {
	return strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`).Replace(admin.Socket(socket).Name())
}
