package workflows

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// samplePackage is the only package of an aptTree's repository. It installs a file of that name.
const samplePackage = "portolan-sample"

// aptTree is a directory in which apt and dpkg keep all of their configuration, state, locks and installed files.
type aptTree string

func newAptTree(t *testing.T) aptTree {
	t.Helper()
	const script = `
		mkdir -p etc/apt/apt.conf.d etc/apt/preferences.d var/lib/apt/lists/partial var/cache/apt/archives/partial var/log/apt \
			var/lib/dpkg/updates var/lib/dpkg/info repository source/DEBIAN
		touch var/lib/dpkg/status "source/$0"
		chmod 755 source/DEBIAN
		printf 'Package: %s\nVersion: 1\nArchitecture: all\nMaintainer: nobody\nDescription: sample\n' "$0" > source/DEBIAN/control
		dpkg-deb --build source repository/sample.deb
		cp source/DEBIAN/control repository/Packages
		printf 'Filename: ./sample.deb\nSize: %s\nSHA256: %.64s\n' "$(stat -c %s repository/sample.deb)" "$(sha256sum repository/sample.deb)" >> repository/Packages
		echo "deb [trusted=yes] file:$PWD/repository ./" > etc/apt/sources.list
		cat > apt.conf <<- END
			Dir "$PWD/";
			Dir::State::status "$PWD/var/lib/dpkg/status";
			DPkg::Options { "--root=$PWD"; "--admindir=$PWD/var/lib/dpkg"; "--log=$PWD/var/log/dpkg.log"; };
			APT::Sandbox::User "root";
		END`
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script, samplePackage)
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return aptTree(cmd.Dir)
}

func (a aptTree) path(name string) string { return filepath.Join(string(a), name) }

// holdLock locks a file as apt and dpkg do, until the file is closed.
func (a aptTree) holdLock(t *testing.T, name string) *os.File {
	t.Helper()
	file, err := os.Create(a.path(name))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	if err := unix.FcntlFlock(file.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		t.Fatal(err)
	}
	return file
}

// install runs packages.sh on the tree, and calls onWait when it says that it waits. It returns the error output.
func (a aptTree) install(t *testing.T, name string, timeoutSeconds int, onWait func()) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), repo.Path("scripts/tools/packages.sh"), name)
	cmd.Env = append(os.Environ(), "APT_CONFIG="+a.path("apt.conf"), fmt.Sprint("APT_LOCK_TIMEOUT=", timeoutSeconds), "LANGUAGE=de", "LC_ALL=C.UTF-8")
	stderr, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	wait.LimitPipe(t, stderr)
	var out strings.Builder
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		fmt.Fprintln(&out, lines.Text())
		if strings.Contains(lines.Text(), "waiting") {
			onWait()
		}
	}
	return out.String(), cmd.Wait()
}

// packages.sh waits for each lock of apt and dpkg, and names the lock and its holder.
func TestPackagesWaitForLocks(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"var/lib/dpkg/lock-frontend", "var/lib/dpkg/lock", "var/lib/apt/lists/lock", "var/cache/apt/archives/lock"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tree := newAptTree(t)
			lock := tree.holdLock(t, name)
			out, err := tree.install(t, samplePackage, 120, func() { _ = lock.Close() })
			want := fmt.Sprintf("waiting up to 120 seconds for the lock %s. It is held by process %d", lock.Name(), os.Getpid())
			if err != nil || !strings.Contains(out, want) {
				t.Errorf("got %v and this output, want success and %q:\n%s", err, want, out)
			}
			if _, err := os.Stat(tree.path(samplePackage)); err != nil {
				t.Error(err)
			}
		})
	}
}

// packages.sh gives up if a lock stays held, and does not wait after other errors.
func TestPackagesFail(t *testing.T) {
	t.Parallel()
	tree := newAptTree(t)
	out, err := tree.install(t, "portolan-missing", 120, func() { t.Error("it waits, although no lock is held") })
	if err == nil || !strings.Contains(out, "Unable to locate package portolan-missing") {
		t.Errorf("a missing package: got %v and this output:\n%s", err, out)
	}
	tree.holdLock(t, "var/lib/dpkg/lock-frontend")
	out, err = tree.install(t, samplePackage, 1, func() {})
	if err == nil || !strings.Contains(out, "still held after 1 seconds") {
		t.Errorf("a lock that stays held: got %v and this output:\n%s", err, out)
	}
}
