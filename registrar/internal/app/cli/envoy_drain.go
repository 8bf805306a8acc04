package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/handover"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status/adminclient"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// The drain's progress is polled every drainInterval at first. Each poll scans Envoy's statistics, and a drain can last for
// weeks, so the interval grows to a hundredth of its age, up to maxDrainInterval.
const drainInterval, maxDrainInterval = 500 * time.Millisecond, 5 * time.Second

// drainer is the state of `registrar envoy drain`.
type drainer struct {
	envoyConfig
	wasInstalled bool
	// started is when the command started, or when the drain began if that was earlier. A restarted kubelet runs the
	// command again.
	started time.Time
	// begun is when Envoy stopped listening, and zero until then.
	begun time.Time
	// unsupervised is since when a registrar of v0.6.0 has responded, and zero under a later release.
	unsupervised time.Time
}

// drain polls until the Envoy is unused, or must exit anyway. In that case, it returns the reason.
func (c envoyConfig) drain(ctx context.Context) (cutoff string, err error) {
	d := drainer{envoyConfig: c, wasInstalled: attach.Installed(c.NetnsDir), started: time.Now()}
	for replaced := d.started; ; {
		isInUse, err := d.poll(ctx)
		if !d.begun.IsZero() {
			if hasExited(err) || err == nil && !isInUse && time.Since(d.begun) >= c.IdleTimeout {
				return "", nil
			}
			if cutoff := d.findCutoff(); cutoff != "" && isInUse {
				return cutoff, nil
			} else if cutoff != "" {
				return "", nil
			}
			// An Envoy that does not respond may be starved, and keeps its connections. If it hangs, mesh DNS kills it.
			err = d.checkSuccessor(ctx)
		}
		if err == nil {
			replaced = time.Now()
		} else if time.Since(replaced) > c.SuccessorTimeout {
			return "", fmt.Errorf("this Envoy is not drained, because no other Envoy can replace it: %w", err)
		}
		interval := drainInterval
		if !d.begun.IsZero() {
			interval = min(max(interval, time.Since(d.begun)/100), maxDrainInterval)
		}
		if !sleep.For(ctx, interval) {
			return "", ctx.Err()
		}
	}
}

// poll reports whether the Envoy may be in use. Before the drain has begun, the error says why it has not. The request
// also starts the drain, or tells a restarted registrar about it. A drain continues while the registrar is unavailable,
// and Envoy is then queried directly.
func (d *drainer) poll(ctx context.Context) (isInUse bool, err error) {
	query := url.Values{"admin": {d.Admin}}
	if d.Limit > 0 {
		query.Set("deadline", d.started.Add(d.Limit).UTC().Format(time.RFC3339))
	}
	var p handover.Progress
	if _, err = adminclient.FetchJSON(ctx, d.Socket, status.EnvoyDrainPath+"?"+query.Encode(), &p); err == nil && p.Waiting != "" {
		err = errors.New(p.Waiting)
	}
	if err == nil {
		d.noteProgress(p)
		return len(p.Left) > 0, nil
	}
	if d.begun.IsZero() {
		if isListening, errEnvoy := handover.IsListening(ctx, d.Admin); isListening || errEnvoy != nil {
			return true, err
		}
		d.begun = time.Now() // an earlier run of this command has begun the drain
	}
	left, err := handover.Left(ctx, d.Admin)
	return len(left) > 0 || err != nil, err
}

func (d *drainer) noteProgress(p handover.Progress) {
	if d.begun.IsZero() {
		d.begun = p.Since
	}
	if !p.Since.IsZero() && p.Since.Before(d.started) {
		d.started = p.Since
	}
	if p.Supervised {
		d.unsupervised = time.Time{}
	} else if d.unsupervised.IsZero() {
		d.unsupervised = time.Now()
	}
}

// findCutoff returns the limit that has passed, or "".
func (d *drainer) findCutoff() string {
	switch {
	case d.Limit > 0 && time.Since(d.started) >= d.Limit:
		return fmt.Sprintf("the limit of %s has passed", d.Limit)
	case !d.unsupervised.IsZero() && time.Since(d.unsupervised) >= d.RollbackLimit:
		return fmt.Sprintf("a registrar of v0.6.0 has run for %s", d.RollbackLimit)
	}
	return ""
}

// checkSuccessor returns an error if the data plane that has replaced this Envoy was removed. Whoever has removed it is
// probably waiting for this Envoy too. One process is enough, because the other may be restarting after a crash.
func (d *drainer) checkSuccessor(ctx context.Context) error {
	if d.wasInstalled && !attach.Installed(d.NetnsDir) {
		return errors.New("the mesh was uninstalled from this node")
	}
	if d.DNSSocket == "" {
		return nil
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", d.DNSSocket)
	if err == nil {
		_ = conn.Close() // nothing was written
	}
	if !hasExited(err) {
		return nil
	}
	dir := filepath.Dir(d.Admin)
	entries, _ := os.ReadDir(dir) // without the directory, there is no other Envoy
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		path := filepath.Join(dir, e.Name())
		if e.Type() != fs.ModeSocket || !strings.HasSuffix(path, ".sock") || path == filepath.Clean(d.Admin) {
			return false
		}
		isListening, err := handover.IsListening(ctx, path)
		return isListening || err != nil && !hasExited(err)
	}) {
		return nil
	}
	return errors.New("neither mesh DNS nor another Envoy serves this node")
}

// hasExited reports whether a connection to a Unix socket has failed because no process listens on it.
func hasExited(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist)
}
