// Package unixsocket opens the unix sockets that the registrar serves on.
//
// A socket's owner and mode decide who may connect, so its directory may be readable by everyone. A missing directory
// is created with the mode that the clients need, and an existing one is never changed. Only one process at a time
// serves on a path. It holds a lock file next to the socket, which the kernel releases however the process exits. A
// socket file that a crash left behind is removed.
package unixsocket

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxPath is the longest path of a unix socket on Linux, without its final NUL.
	maxPath = len(unix.RawSockaddrUnix{}.Path) - 1
	// dialTimeout limits the check of whether a process serves on an existing socket.
	dialTimeout = time.Second
	// othersWrite are the mode bits of a directory that let other users replace its files.
	othersWrite = 0o022
)

// Keep leaves the owner unchanged, as UID or GID.
const Keep = -1

// ErrInUse is wrapped by Listen's error when another process serves on the path.
var ErrInUse = errors.New("another process is listening on it")

// Config has a socket's path and who may use it.
type Config struct {
	// Path of the socket, absolute. The lock file is Path with ".lock" appended.
	Path string
	// UID and GID own the socket; see Keep.
	UID, GID int
	// Mode of the socket; 0 is 0660.
	Mode fs.FileMode
	// Users are the UIDs that may connect; other users' connections are closed immediately. Normally the mode
	// already denies them access, but this check still works if another process changes the mode. Empty allows
	// every user.
	Users []uint32
	// Lost is called with the reason when the socket was removed and cannot be
	// created again, and with nil when that succeeds later. Calls do not overlap.
	// It is optional.
	Lost func(err error)
	// Log receives a warning if other users can replace the socket. It is optional.
	Log *slog.Logger
}

// Listen binds the socket. It fails if another process serves on the path, which
// it finds by the lock file and by dialing, and if something other than a socket
// is at the path. If the socket or its directory is removed while it is served,
// it is created again; existing connections stay open. Closing the listener
// removes the socket and releases the lock.
func Listen(ctx context.Context, cfg Config) (net.Listener, error) {
	if cfg.Mode == 0 {
		cfg.Mode = 0o660
	}
	if err := validateConfig(cfg); err != nil {
		return nil, err
	}
	s, err := openSocket(ctx, cfg)
	if err != nil {
		return nil, err
	}
	warnIfReplaceable(cfg)
	return startListener(ctx, cfg, s), nil
}

// warnIfReplaceable logs a warning if other users can write to the socket's directory. The sticky bit does not help,
// because the path is free while the server is down.
func warnIfReplaceable(cfg Config) {
	dir := filepath.Dir(cfg.Path)
	if info, err := os.Stat(dir); err == nil && info.Mode()&othersWrite != 0 && cfg.Log != nil {
		cfg.Log.Warn("socket directory is writable by other users", "dir", dir, "mode", fmt.Sprintf("%#o", info.Mode().Perm()),
			"hint", "move the socket to a directory that only its server can write to")
	}
}

// openSocket creates the directory, takes the lock and binds the socket.
func openSocket(ctx context.Context, cfg Config) (*socket, error) {
	if err := createDirectory(cfg); err != nil {
		return nil, fmt.Errorf("directory of socket %s: %w", cfg.Path, err)
	}
	lock, err := Lock(cfg.Path + ".lock")
	if err != nil {
		return nil, fmt.Errorf("socket %s: %w", cfg.Path, err)
	}
	l, err := bindSocket(ctx, cfg)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("socket %s: %w", cfg.Path, err), lock.Close())
	}
	s := &socket{Listener: l, lock: lock}
	if s.file, err = os.Lstat(cfg.Path); err != nil {
		return nil, errors.Join(fmt.Errorf("socket %s: %w", cfg.Path, err), s.close())
	}
	return s, nil
}

func validateConfig(cfg Config) error {
	switch {
	case !filepath.IsAbs(cfg.Path):
		return fmt.Errorf("socket path %q is not absolute", cfg.Path)
	case len(cfg.Path) > maxPath:
		return fmt.Errorf("socket path %s has %d bytes, %d are allowed: choose a shorter one", cfg.Path, len(cfg.Path), maxPath)
	case cfg.Mode&^fs.ModePerm != 0:
		return fmt.Errorf("mode %v of socket %s: only permission bits are allowed", cfg.Mode, cfg.Path)
	}
	return nil
}

// createDirectory creates the socket's directory; an existing one is not
// changed. The registrar owns it, so no other user can replace the socket; the
// socket's users may only traverse it.
func createDirectory(cfg Config) error {
	dir := filepath.Dir(cfg.Path)
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil { //nolint:gosec // G301: the parents are shared with other sockets' users
		return err
	}
	mode := fs.FileMode(0o700)
	if cfg.Mode&0o060 != 0 {
		mode |= 0o050
	}
	if cfg.UID != Keep || cfg.Mode&0o006 != 0 {
		mode |= 0o001
	}
	err := os.Mkdir(dir, mode)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := os.Chown(dir, Keep, cfg.GID); err != nil {
		return err
	}
	return os.Chmod(dir, mode) // Mkdir's mode is reduced by the umask
}

// Lock takes the lock at path until the file is closed or the process exits. The error wraps
// ErrInUse while another process holds it. The file is never removed: otherwise two processes
// could hold locks on two files of the same name.
func Lock(path string) (*os.File, error) {
	lock, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		if errors.Is(err, unix.EWOULDBLOCK) {
			err = fmt.Errorf("%w (it holds %s): stop it first", ErrInUse, path)
		} else {
			err = fmt.Errorf("lock %s: %w", path, err)
		}
		return nil, errors.Join(err, lock.Close())
	}
	return lock, nil
}

// bindSocket creates the socket, after removing a dead one.
func bindSocket(ctx context.Context, cfg Config) (net.Listener, error) {
	if err := removeStaleSocket(ctx, cfg.Path); err != nil {
		return nil, err
	}
	l, err := listenPrivately(ctx, cfg.Path)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(os.Chown(cfg.Path, cfg.UID, cfg.GID), os.Chmod(cfg.Path, cfg.Mode)); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// listenPrivately creates a socket that only this user can connect to. Linux gives the file the mode that the socket
// has when it is bound, less the umask.
func listenPrivately(ctx context.Context, path string) (net.Listener, error) {
	lc := net.ListenConfig{Control: func(_, _ string, conn syscall.RawConn) error {
		var chmodErr error
		err := conn.Control(func(fd uintptr) { chmodErr = unix.Fchmod(int(fd), 0o600) })
		return errors.Join(err, chmodErr)
	}}
	return lc.Listen(ctx, "unix", path)
}

// removeStaleSocket removes the socket file of a process that has exited.
func removeStaleSocket(ctx context.Context, path string) error {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if info.Mode().Type() != fs.ModeSocket {
		return fmt.Errorf("a %s exists at this path: remove it or choose another path", describeFileType(info.Mode()))
	}
	dialer := net.Dialer{Timeout: dialTimeout}
	conn, err := dialer.DialContext(ctx, "unix", path)
	if err == nil {
		return errors.Join(fmt.Errorf("%w without its lock file: stop it first", ErrInUse), conn.Close())
	}
	if !errors.Is(err, unix.ECONNREFUSED) {
		return fmt.Errorf("check whether another process is listening on it: %w", err)
	}
	return os.Remove(path)
}

func describeFileType(mode fs.FileMode) string {
	switch mode.Type() {
	case fs.ModeDir:
		return "directory"
	case fs.ModeSymlink:
		return "symbolic link"
	default:
		return "file"
	}
}
