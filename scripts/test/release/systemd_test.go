package release

import (
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// isolate runs the script ./inside in its own namespaces and cgroup, so that it changes nothing on the machine.
const isolate = `
mkdir cgroup
exec unshare --mount bash -euo pipefail -c '
  mount -t cgroup2 none cgroup
  own=cgroup$(sed -n "s/^0:://p" /proc/self/cgroup)/portolan-systemd-$$
  mkdir "$own"
  trap "find $own -depth -type d -delete" EXIT
  (echo $BASHPID > "$own/cgroup.procs" && exec unshare --mount --net --cgroup --pid --fork --mount-proc --kill-child bash -euo pipefail inside)'
`

// startSystemd starts a service manager. It is a user manager, because a system manager would change the kernel's settings.
const startSystemd = `
mount -t cgroup2 none /sys/fs/cgroup
mount -t tmpfs none /run
for dir in /etc /opt /usr/local /var/lib; do
  mkdir -p /run/overlay$dir/{upper,work}
  mount -t overlay overlay -o lowerdir=$dir,upperdir=/run/overlay$dir/upper,workdir=/run/overlay$dir/work $dir
done
mount --make-rshared /
ip link set lo up
mkdir -p /run/systemd/{system,journal} /run/user/0 /run/units
ln -s "$PWD/journal" /run/systemd/journal/stdout
for target in basic default multi-user sysinit; do echo '[Unit]' > /run/units/$target.target; done
export HOME=/run XDG_RUNTIME_DIR=/run/user/0 SYSTEMD_UNIT_PATH=/etc/systemd/system:/run/units
mount -t tmpfs none /etc/systemd/system
/lib/systemd/systemd --user --default-standard-output=journal &
systemctl() { command systemctl --user "$@"; }
until systemctl is-active --quiet default.target 2> /dev/null; do kill -0 $!; sleep 0.1; done
mkdir bin
ln -s "$RELEASE" "$ROOT"/bin/{cni,envoy} bin/
make() { :; }
`

// With the commands of docs/guides/single-machine.md, systemd runs the mesh from the archive. A call by port works, also after
// the registrar has crashed and after Envoy has hung, and Envoy's access log reaches the journal.
func TestSystemdUnits(t *testing.T) {
	t.Parallel()
	commands, err := page.JoinScripts(repo.Path("docs/guides/single-machine.md"), "## Set up a pod network", "## Run the mesh with systemd", "## Create two pods")
	if err != nil {
		t.Fatal(err)
	}
	script := startSystemd + strings.ReplaceAll(commands, "bin/registrar", "/usr/local/bin/registrar") + `
systemd-analyze verify /etc/systemd/system/portolan-*.service
systemctl kill --signal=KILL portolan-registrar
until [ "$(systemctl show --value -p NRestarts portolan-registrar)" = 1 ]; do sleep 0.1; done
curl -sS --retry 100 --retry-delay 1 --retry-all-errors --fail http://127.0.0.1:15070/readyz
ip netns exec client curl -sS --fail -o /dev/null http://payments.aether.internal:9090/
echo restarts: $(systemctl show --value -p NRestarts portolan-{dns,envoy})
systemctl kill --signal=STOP portolan-envoy
until [ "$(systemctl show --value -p NRestarts portolan-envoy)" = 1 ]; do sleep 1; done
ip netns exec client curl -sS --retry 100 --retry-delay 1 --retry-all-errors --fail -o /dev/null http://payments.aether.internal:9090/
ip netns exec client curl -sS -o /dev/null http://payments.aether.internal:7777/
systemctl stop portolan-{registrar,dns,envoy}
`
	dir, err := os.MkdirTemp("", "systemd") //nolint:usetesting // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	for name, text := range map[string]string{"inside": script, "LICENSE": "the file to serve\n"} {
		if err := os.WriteFile(dir+"/"+name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	j := listenAsJournal(t, dir+"/journal")
	out, err := try(t, dir, isolate)
	if err != nil || !strings.Contains(out, "the file to serve") || !strings.Contains(out, "restarts: 0 0") {
		t.Fatalf("%v\n%s\nthe journal:\n%s", err, out, j.read())
	}
	wait.For(t, func() string {
		if text := j.read(); !strings.Contains(text, "payments.aether.internal:7777") {
			return "the journal lacks the failed call:\n" + text
		}
		return ""
	})
}

// journal collects the output of the services. As with journald, their standard output is a socket, which a program
// cannot open as /dev/stdout.
type journal struct {
	mu   sync.Mutex
	text []byte
}

func listenAsJournal(t *testing.T, socket string) *journal {
	t.Helper()
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	j := &journal{}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_, _ = io.Copy(j, conn)
			}()
		}
	}()
	return j
}

func (j *journal) Write(p []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.text = append(j.text, p...)
	return len(p), nil
}

func (j *journal) read() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return string(j.text)
}
