package handover

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/descriptors"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
)

// linkInterval is how often the link is checked.
const linkInterval = time.Second

// linkState is the result of the last attempt to set the link.
type linkState struct {
	mu sync.Mutex
	// target is empty while an Envoy's own socket has replaced the link.
	target string
	// failed is the target whose failure is already in the log.
	failed string
}

// Run keeps Config.Link pointing to the newest Envoy, and supervises the old Envoys, until ctx is canceled.
func (m *Manager) Run(ctx context.Context) {
	var closing sync.WaitGroup
	defer closing.Wait()
	closing.Go(func() { m.closeOld(ctx) })
	check := time.NewTicker(linkInterval)
	defer check.Stop()
	for {
		m.updateDrains()
		m.updateLink(ctx)
		select {
		case <-ctx.Done():
			return
		case <-check.C:
		}
	}
}

// updateLink points Config.Link to the newest Envoy, if that Envoy has changed.
func (m *Manager) updateLink(ctx context.Context) {
	m.link.mu.Lock()
	defer m.link.mu.Unlock()
	path := chooseLinkTarget(m.cfg.Envoys.Envoys(), m.cfg.Link)
	if path == "" || path == m.link.target {
		m.link.target = path
		return
	}
	if isLiveSocket(ctx, m.cfg.Link) { // its Envoy has not reconnected yet
		m.link.target = ""
		return
	}
	if err := replaceLink(m.cfg.Link, path); err != nil {
		if path != m.link.failed {
			m.cfg.Log.Warn("cannot link to the newest Envoy's admin socket", "envoy", path, "link", m.cfg.Link, "error", err)
		}
		m.link.target, m.link.failed = "", path
		return
	}
	m.link.target, m.link.failed = path, ""
	removeStaleSockets(ctx, m.cfg.Link)
}

// chooseLinkTarget returns the admin socket of the newest configured Envoy. It returns "" if there is none, or if
// the link would replace another Envoy's socket.
func chooseLinkTarget(envoys []cache.Envoy, link string) string {
	if slices.ContainsFunc(envoys, func(e cache.Envoy) bool { return e.Admin == link }) {
		return ""
	}
	for _, e := range slices.Backward(envoys) {
		if e.Admin != "" && !e.Draining && e.Missing == "" && readMarker(e.Admin).IsZero() {
			return e.Admin
		}
	}
	return ""
}

// replaceLink replaces whatever is at path with a symbolic link to target. The link is relative, because the
// directory has a different path in other mount namespaces.
func replaceLink(path, target string) error {
	if path == target {
		return nil
	}
	target, err := filepath.Rel(filepath.Dir(path), target)
	if err != nil {
		return err
	}
	if now, err := os.Readlink(path); err == nil && now == target {
		return nil
	}
	next := path + ".new"
	if err := os.Remove(next); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(os.Symlink(target, next), os.Rename(next, path))
}

// removeStaleSockets removes the sockets next to path that Envoys and their drains have left behind.
func removeStaleSockets(ctx context.Context, path string) {
	sockets, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "*.sock")) // the pattern is valid
	shared, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "*"+descriptors.Suffix))
	for _, s := range slices.Concat(sockets, shared) {
		// An Envoy that is just starting may not accept yet.
		if info, err := os.Lstat(s); err != nil || info.Mode().Type() != fs.ModeSocket || time.Since(info.ModTime()) < time.Minute {
			continue
		}
		if !isLiveSocket(ctx, s) {
			_ = os.Remove(s) // it stays until the next replacement
		}
	}
}

// isLiveSocket reports whether path is a socket, and not a link, on which a process may still listen.
func isLiveSocket(ctx context.Context, path string) bool {
	if info, err := os.Lstat(path); err != nil || info.Mode().Type() != fs.ModeSocket {
		return false
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", path)
	if err == nil {
		_ = conn.Close()
	}
	return !errors.Is(err, unix.ECONNREFUSED)
}
