package sandbox

import (
	"bufio"
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// roleEnv makes this test binary act as a program that uses a sandbox.
const roleEnv = "PORTOLAN_SANDBOX_TEST_ROLE"

// marker is in the command line of every process that a role starts.
const marker = "portolan-sandbox-test-marker"

func TestMain(m *testing.M) {
	switch role := os.Getenv(roleEnv); role {
	case "":
		os.Exit(m.Run())
	case "probe":
		os.Exit(Run(runProbe))
	case "linger":
		os.Exit(Run(runLingering))
	default:
		code, err := strconv.Atoi(role)
		if err != nil {
			panic(err)
		}
		os.Exit(Run(func() int { return code }))
	}
}

// newRoleCommand returns a command that runs this binary in a role.
func newRoleCommand(t *testing.T, role string, args ...string) *exec.Cmd {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), exe, args...)
	cmd.Env = append(os.Environ(), roleEnv+"="+role)
	return cmd
}

// runProbe prints what a program finds inside.
func runProbe() int {
	script := `
		hostname
		echo pid1 $(tr '\0' ' ' < /proc/1/cmdline | grep -c -- "$0")
		ls /run /var/lib/portolan /var/lib/cni
		grep -c . /etc/resolv.conf
		echo links $(ip -o link | wc -l) $(ip -o link show dev lo up | wc -l)
		touch /run/netns/a && mount --bind /proc/self/ns/net /run/netns/a
		unshare --mount --propagation slave sh -c 'sleep 0.01; test -e /run/netns/a && echo slave'
		grep -E ' /run/(netns|portolan/netns) .* shared:' /proc/self/mountinfo | wc -l
		test -e /var/lib/dpkg/status && echo dpkg
		echo stage $` + stageEnv + `
		echo init $` + initPIDEnv
	cmd := exec.Command("sh", "-c", script, os.Args[0])
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if cmd.Run() != nil {
		return 1
	}
	return 0
}

// runLingering creates resources without cleaning them up: a process, an orphan, a mounted network namespace and a
// link.
func runLingering() int {
	script := `
		set -e
		ip link add dummy-br type bridge
		unshare --net sh -c 'touch /run/netns/held && mount --bind /proc/self/ns/net /run/netns/held'
		setsid sleep 1000 ` + marker + ` 2>/dev/null & 
		(setsid sh -c 'while :; do sleep 1; done' ` + marker + ` &)
		echo ready
		exec sh -c 'while :; do sleep 1; done' ` + marker
	cmd := exec.Command("sh", "-c", script)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	_ = cmd.Run()
	return 0
}

// Inside, a program has a node's directories, network and process tree, and
// does not write to the machine's disk.
func TestInside(t *testing.T) {
	cmd := newRoleCommand(t, "probe")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("probe: %v\n%s", err, out)
	}
	match := regexp.MustCompile(`(?m)^init (\d+)$`).FindSubmatch(out)
	if match == nil {
		t.Fatalf("no process ID of init in\n%s", out)
	}
	if pid, err := strconv.Atoi(string(match[1])); err != nil || pid == cmd.Process.Pid || pid == 1 {
		t.Errorf("init's process ID is %s, want one of this process ID namespace, other than its parent's %d", match[1], cmd.Process.Pid)
	}
	want := strings.Join([]string{
		Hostname, "pid1 1",
		"/run:", "netns", "portolan", "resolv.conf", "", "/var/lib/cni:", "", "/var/lib/portolan:",
		"0", "links 1 1", "slave", "2", "dpkg", "stage", string(match[0]), "",
	}, "\n")
	if got := string(out); got != want {
		t.Errorf("probe printed\n%s\nwant\n%s", got, want)
	}
	if _, err := os.Stat("/var/lib/portolan"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("/var/lib/portolan is on the machine's disk: %v", err)
	}
}

// The program's exit code is that of the function inside.
func TestExitCode(t *testing.T) {
	for _, code := range []int{0, 7} {
		cmd := newRoleCommand(t, strconv.Itoa(code))
		if out, err := cmd.CombinedOutput(); cmd.ProcessState == nil || cmd.ProcessState.ExitCode() != code {
			t.Errorf("exit %v, want %d: %v\n%s", cmd.ProcessState, code, err, out)
		}
	}
}

// A sandboxed program leaves no process, mount, network namespace or link behind, even if the outer process is
// killed with SIGKILL.
func TestNothingIsLeft(t *testing.T) {
	for _, sig := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM, syscall.SIGINT} {
		t.Run(sig.String(), func(t *testing.T) {
			before := describeHost(t)
			cmd := newRoleCommand(t, "linger", marker)
			stdout, err := cmd.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			wait.LimitPipe(t, stdout)
			var stderr bytes.Buffer
			cmd.Stderr = &stderr
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			if line, err := bufio.NewReader(stdout).ReadString('\n'); line != "ready\n" {
				t.Fatalf("read %q, %v: %s", line, err, &stderr)
			}
			if len(markedProcesses(t)) < 4 {
				t.Fatalf("only %v are running, so this test would show nothing", markedProcesses(t))
			}
			if err := cmd.Process.Signal(sig); err != nil {
				t.Fatal(err)
			}
			_ = cmd.Wait()
			wait.For(t, func() string {
				if left := markedProcesses(t); len(left) > 0 {
					return "processes left: " + strings.Join(left, ", ")
				}
				return ""
			})
			if after := describeHost(t); after != before {
				t.Errorf("the machine before:\n%s\nafter:\n%s", before, after)
			}
		})
	}
}

// describeHost lists what a sandbox could leave behind: mounts, named network
// namespaces and links.
func describeHost(t *testing.T) string {
	t.Helper()
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		t.Fatal(err)
	}
	links, err := exec.CommandContext(t.Context(), "ip", "-o", "link").CombinedOutput()
	if err != nil {
		t.Fatalf("ip link: %v: %s", err, links)
	}
	names, err := filepath.Glob("/run/netns/held")
	if err != nil {
		t.Fatal(err)
	}
	count := 0
	for line := range strings.Lines(string(mounts)) {
		if strings.Contains(line, "portolan") || strings.Contains(line, "/run/netns/held") {
			count++
		}
	}
	return strings.Join([]string{strconv.Itoa(count), strconv.FormatBool(bytes.Contains(links, []byte("dummy-br"))), strings.Join(names, " ")}, "\n")
}

// markedProcesses lists the processes whose command line has the marker.
func markedProcesses(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, file := range files {
		// The process may have exited since the glob.
		if line, err := os.ReadFile(file); err == nil && bytes.Contains(line, []byte(marker)) {
			found = append(found, strings.ReplaceAll(string(line), "\x00", " "))
		}
	}
	return found
}

// shadowDir makes the named subdirectories empty and keeps every other entry, without changing the underlying
// directory.
func TestShadow(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"own/old", "other/file"} {
		if err := os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("other", filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "plain"), []byte("x"), 0o644); err != nil {
		t.Fatal(err)
	}
	// The mounts stay in this thread's mount namespace, which disappears with the test.
	runtime.LockOSThread()
	if err := unix.Unshare(unix.CLONE_FS | unix.CLONE_NEWNS); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		t.Fatal(err)
	}
	if err := shadowDir(dir, []string{"own", "new"}); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"own": true, "own/old": false, "new": true, "other/file": true, "link/file": true, "plain": true} {
		if _, err := os.Stat(filepath.Join(dir, name)); (err == nil) != want {
			t.Errorf("%s exists: %v, want %v", name, err == nil, want)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "own/new"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(dir, "own/new")); err == nil {
		t.Error("a file written into the shadow is on the disk")
	}
	if _, err := os.Stat(filepath.Join(dir, "own/old")); err != nil {
		t.Error(err)
	}
}
