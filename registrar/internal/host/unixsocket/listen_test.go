package unixsocket

import (
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

func newConfig(t *testing.T) Config {
	t.Helper()
	return Config{Path: filepath.Join(t.TempDir(), "xds", "xds.sock"), UID: Keep, GID: Keep}
}

// deadSocket creates a socket file on which no process serves.
func deadSocket(t *testing.T, path string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

func checkServing(t *testing.T, path string) {
	t.Helper()
	conn, err := net.Dial("unix", path)
	if err != nil {
		t.Fatalf("dial: %v", err)
	}
	_ = conn.Close()
}

// A socket file that a crash left behind does not prevent the next start.
func TestListenReplacesDeadSocket(t *testing.T) {
	cfg := newConfig(t)
	deadSocket(t, cfg.Path)
	l, err := Listen(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	checkServing(t, cfg.Path)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(cfg.Path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("socket after Close: %v, want none", err)
	}
}

// Lost is called once when a removed socket cannot be created again, and once more
// when that succeeds.
func TestListenReportsLostSocket(t *testing.T) {
	cfg := newConfig(t)
	reports := make(chan error, 10)
	cfg.Lost = func(err error) { reports <- err }
	l, err := Listen(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Dir(cfg.Path)
	if err := errors.Join(os.RemoveAll(dir), os.WriteFile(dir, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if err := <-reports; err == nil {
		t.Error("reported as available again")
	}
	time.Sleep(2 * watchInterval) // a second failure is not reported
	if err := os.Remove(dir); err != nil {
		t.Fatal(err)
	}
	if err := <-reports; err != nil {
		t.Errorf("reported again: %v", err)
	}
	if c, err := net.Dial("unix", cfg.Path); err != nil {
		t.Error(err)
	} else {
		_ = c.Close()
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if len(reports) != 0 {
		t.Errorf("%d more reports", len(reports))
	}
}

// A socket that is removed, alone or with its directory, is served again and its
// lock is held again. Existing connections stay open.
func TestListenHeals(t *testing.T) {
	for _, what := range []string{"socket", "directory"} {
		t.Run(what, func(t *testing.T) {
			cfg := newConfig(t)
			l, err := Listen(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			conns := make(chan net.Conn, 100)
			go func() {
				defer close(conns)
				for {
					c, err := l.Accept()
					if err != nil {
						return
					}
					conns <- c
				}
			}()
			before, err := net.Dial("unix", cfg.Path)
			if err != nil {
				t.Fatal(err)
			}
			var served net.Conn
			select {
			case served = <-conns:
				wait.Limit(served)
			case <-wait.Context(t).Done():
				t.Fatal("the listener accepted no connection")
			}
			if what == "socket" {
				err = os.Remove(cfg.Path)
			} else {
				err = os.RemoveAll(filepath.Dir(cfg.Path))
			}
			if err != nil {
				t.Fatal(err)
			}
			deadline := time.Now().Add(time.Minute)
			for {
				c, err := net.Dial("unix", cfg.Path)
				if err == nil {
					_ = c.Close()
					break
				}
				if time.Now().After(deadline) {
					t.Fatalf("not served again: %v", err)
				}
				time.Sleep(10 * time.Millisecond)
			}
			if _, err := Listen(t.Context(), cfg); !errors.Is(err, ErrInUse) {
				t.Errorf("a second listener beside the recovered one: %v, want ErrInUse", err)
			}
			if _, err := before.Write([]byte("x")); err != nil {
				t.Errorf("a connection from before: %v", err)
			}
			if n, err := served.Read(make([]byte, 1)); n != 1 || err != nil {
				t.Errorf("a connection from before reads %d, %v", n, err)
			}
			if err := l.Close(); err != nil {
				t.Errorf("close: %v", err)
			}
			for c := range conns {
				_ = c.Close()
			}
			_ = before.Close()
			_ = served.Close()
			if _, err := os.Lstat(cfg.Path); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("socket after Close: %v, want none", err)
			}
		})
	}
}

// Only the configured users may connect, whatever the socket's mode. The kernel
// identifies them.
func TestListenUsers(t *testing.T) {
	self := uint32(os.Geteuid())
	for _, tt := range []struct {
		name   string
		users  []uint32
		admits bool
	}{
		{"every user", nil, true},
		{"self among others", []uint32{self + 1, self}, true},
		{"others", []uint32{self + 1}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cfg := newConfig(t)
			cfg.Users = tt.users
			l, err := Listen(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			go func() {
				c, err := l.Accept()
				if err != nil {
					return
				}
				if p, err := PeerOf(c); err == nil && p == (Peer{PID: int32(os.Getpid()), UID: self}) {
					_, _ = c.Write([]byte("hello"))
				}
				_ = c.Close()
			}()
			c, err := net.Dial("unix", cfg.Path)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			wait.Limit(c)
			got, _ := io.ReadAll(c)
			if (string(got) == "hello") != tt.admits {
				t.Errorf("read %q, want admission %t", got, tt.admits)
			}
		})
	}
}

// A second process is refused while the first one serves, whether the first one
// holds the lock or not, and the first one keeps serving.
func TestListenRefusesSecond(t *testing.T) {
	t.Run("locked", func(t *testing.T) {
		cfg := newConfig(t)
		first, err := Listen(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer first.Close()
		if _, err := Listen(t.Context(), cfg); !errors.Is(err, ErrInUse) || !strings.Contains(err.Error(), cfg.Path) {
			t.Errorf("second: %v, want ErrInUse with the path", err)
		}
		checkServing(t, cfg.Path)
	})
	t.Run("without lock", func(t *testing.T) {
		cfg := newConfig(t)
		if err := os.Mkdir(filepath.Dir(cfg.Path), 0o700); err != nil {
			t.Fatal(err)
		}
		first, err := net.Listen("unix", cfg.Path)
		if err != nil {
			t.Fatal(err)
		}
		defer first.Close()
		if _, err := Listen(t.Context(), cfg); !errors.Is(err, ErrInUse) {
			t.Errorf("second: %v, want ErrInUse", err)
		}
		checkServing(t, cfg.Path)
	})
	t.Run("after close", func(t *testing.T) {
		cfg := newConfig(t)
		for range 3 {
			l, err := Listen(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// Every error names the path and the fix, and changes nothing.
func TestListenRefusals(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	link := filepath.Join(dir, "link")
	if err := errors.Join(os.WriteFile(file, []byte("keep"), 0o600), os.Symlink(file, link)); err != nil {
		t.Fatal(err)
	}
	long := filepath.Join(dir, strings.Repeat("x", 120))
	for _, test := range []struct {
		name, path string
		mode       fs.FileMode
		want       string
	}{
		{name: "relative", path: "xds.sock", want: `"xds.sock" is not absolute`},
		{name: "too long", path: long, want: "bytes, 107 are allowed"},
		{name: "regular file", path: file, want: "a file exists at this path"},
		{name: "symbolic link", path: link, want: "a symbolic link exists at this path"},
		{name: "directory", path: dir, want: "a directory exists at this path"},
		{name: "setuid", path: file, mode: fs.ModeSetuid | 0o600, want: "only permission bits"},
		{name: "directory is a file", path: filepath.Join(file, "xds.sock"), want: file},
	} {
		t.Run(test.name, func(t *testing.T) {
			l, err := Listen(t.Context(), Config{Path: test.path, UID: Keep, GID: Keep, Mode: test.mode})
			if err == nil {
				_ = l.Close()
				t.Fatal("no error")
			}
			if !strings.Contains(err.Error(), test.want) || !strings.Contains(err.Error(), test.path) {
				t.Errorf("error %q, want %q and the path", err, test.want)
			}
		})
	}
	if got, err := os.ReadFile(file); err != nil || string(got) != "keep" {
		t.Errorf("file in the way: %q, %v", got, err)
	}
}

// Socket and directory get the owner and mode that admit the client and no other
// user, whatever the umask. Only the registrar can write into the directory.
func TestListenPermissions(t *testing.T) {
	old := syscall.Umask(0o077)
	defer syscall.Umask(old)
	const envoy = 65532
	for _, test := range []struct {
		name              string
		uid, gid          int
		mode              fs.FileMode
		socket, directory fs.FileMode
	}{
		{name: "ours", uid: Keep, gid: Keep, mode: 0o600, socket: 0o600, directory: 0o700},
		{name: "by user", uid: envoy, gid: Keep, mode: 0o600, socket: 0o600, directory: 0o701},
		{name: "by group", uid: Keep, gid: envoy, socket: 0o660, directory: 0o750},
		{name: "by both", uid: envoy, gid: envoy, socket: 0o660, directory: 0o751},
	} {
		t.Run(test.name, func(t *testing.T) {
			cfg := newConfig(t)
			cfg.UID, cfg.GID, cfg.Mode = test.uid, test.gid, test.mode
			l, err := Listen(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			check := func(path string, mode fs.FileMode, uid, gid int) {
				t.Helper()
				info, err := os.Stat(path)
				if err != nil {
					t.Fatal(err)
				}
				owner := info.Sys().(*syscall.Stat_t)
				if info.Mode() != mode || int(owner.Uid) != max(uid, 0) || int(owner.Gid) != max(gid, 0) {
					t.Errorf("%s: %v %d:%d, want %v %d:%d", path, info.Mode(), owner.Uid, owner.Gid, mode, max(uid, 0), max(gid, 0))
				}
			}
			check(cfg.Path, fs.ModeSocket|test.socket, test.uid, test.gid)
			check(filepath.Dir(cfg.Path), fs.ModeDir|test.directory, 0, test.gid)
			check(cfg.Path+".lock", 0o600, 0, 0)
		})
	}
}

// An existing directory keeps its mode and group, and is logged if other users can replace the socket in it.
func TestListenKeepsDirectory(t *testing.T) {
	for mode, wantWarning := range map[fs.FileMode]bool{0o755: false, 0o770: true, fs.ModeSticky | 0o777: true} {
		dir := t.TempDir()
		if err := os.Chmod(dir, mode); err != nil {
			t.Fatal(err)
		}
		var logged strings.Builder
		l, err := Listen(t.Context(), Config{
			Path: filepath.Join(dir, "s.sock"), UID: Keep, GID: 65532, Log: slog.New(slog.NewTextHandler(&logged, nil)),
		})
		if err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(dir)
		if err := errors.Join(err, l.Close()); err != nil {
			t.Fatal(err)
		}
		if gid := info.Sys().(*syscall.Stat_t).Gid; info.Mode() != fs.ModeDir|mode || int(gid) != os.Getegid() {
			t.Errorf("a directory with mode %v now has mode %v and group %d", mode, info.Mode(), gid)
		}
		if strings.Contains(logged.String(), dir) != wantWarning {
			t.Errorf("mode %v: logged %q, want a warning: %t", mode, &logged, wantWarning)
		}
	}
}

// No other user can connect between the bind and the change of the socket's owner and mode, whatever the umask.
func TestSocketStartsPrivate(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0))
	path := filepath.Join(t.TempDir(), "s.sock")
	l, err := listenPrivately(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if info, err := os.Stat(path); err != nil || info.Mode() != fs.ModeSocket|0o600 {
		t.Errorf("got %v, %v; want mode 0600", info.Mode(), err)
	}
}

// Close may come while the listener finds that the socket's file is gone, and closes the socket itself.
func TestSocketClosesOnce(t *testing.T) {
	s, err := openSocket(t.Context(), newConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	var both sync.WaitGroup
	for range 2 {
		both.Go(func() {
			if err := s.close(); err != nil {
				t.Error(err)
			}
		})
	}
	both.Wait()
}
