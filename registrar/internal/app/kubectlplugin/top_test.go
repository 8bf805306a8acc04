package kubectlplugin

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// busyCluster is a kubectl whose node1 counts 20 calls in ten seconds between any two readings, half of which fail.
// MORE_NODES holds any further nodes.
const busyCluster = `
case "$*" in
"config view"*) printf shop ;;
"get nodes"*) echo 'node1 True'; echo "$MORE_NODES" | grep . || true ;;
"get pods"*) echo 'node1 registrar-a' ;;
"exec"*"registrar console"*)
	echo >> "$0.count"; n=$(wc -l < "$0.count")
	echo '{"time": "'"$(date -u -d "@${n}0" +%FT%TZ)"'", "services": [], "calls": [{"caller": "shop/web", "service": "shop/payments",
		"port": "8080", "protocol": "http", "results": {"200": '"${n}0"', "0": '"${n}0"'}, "failures": {"no response": '"${n}0"'}}]}' ;;
*) echo "unexpected: $*" >&2; exit 9 ;;
esac`

const busyRow = `payments +8080 +http +\S+ +2\.0 +50\.0 +0 +\? +\? +\? +-`

// Without a terminal, top prints one table for the context's namespace. Nodes that do not respond go to standard error
// and change the exit status.
func TestTop(t *testing.T) {
	table := regexp.MustCompile(`^SERVICE .*\n` + busyRow + `\n  failed: the client gave up before a response arrived\nencrypted: .*\n$`)
	if code, out, errText := withKubectl(t, busyCluster, "top", "--interval=1ms"); code != 0 || !table.MatchString(out) || !strings.Contains(out, "encrypted: yes") || errText != "" {
		t.Errorf("exit status %d\n%s%s", code, out, errText)
	}
	code, out, errText := withKubectl(t, "MORE_NODES='node2 Unknown'"+busyCluster, "top", "payments:8080", "--interval=1ms")
	if code != report.ExitFailure || !table.MatchString(out) || !strings.Contains(out, "shop/web") || !strings.Contains(out, "encrypted: unknown") ||
		!strings.Contains(errText, "calls from node2 are unknown: node2 or its kubelet is down") {
		t.Errorf("with a node down: exit status %d\n%s%s", code, out, errText)
	}
	if code, out, errText := withKubectl(t, busyCluster, "top", "-A", "-n", "other", "-o", "json", "--interval=1ms"); code != 0 || !strings.Contains(out, `"failedPercent": 50,`) || !strings.HasSuffix(out, "}\n") {
		t.Errorf("JSON: exit status %d\n%s%s", code, out, errText)
	}
}

// Bad arguments are reported with their value and the fix, without waiting for a second reading.
func TestTopArguments(t *testing.T) {
	for args, want := range map[string]string{
		"--by node":              `--by "node": use service, port, caller or pod`,
		"--by pod --routes":      "omit --routes",
		"--sort size":            `--sort "size": use failed, refused,`,
		"-o wide":                `invalid argument "wide" for "-o, --output" flag: use text, json or yaml`,
		"-n a/b":                 `-n "a/b": specify a namespace name`,
		"--interval 0s":          `--interval 0s: use a positive duration`,
		"payments:http":          `"payments:http": the port must be a number`,
		"http://payments/":       `"http://payments/" is not a service: use a form such as payments,`,
		"-n other shop/payments": `"shop/payments" names the namespace shop, but -n is other`,
		"paymnts":                `no service "paymnts" in the namespace shop: choose one of shop/payments`,
	} {
		code, out, errText := withKubectl(t, busyCluster, append([]string{"top", "--interval=1h"}, strings.Fields(args)...)...)
		if code != 1 || out != "" || !strings.Contains(errText, want) {
			t.Errorf("%s: exit status %d, %q, %q", args, code, out, errText)
		}
	}
}

// openTerminal returns both ends of a new pseudoterminal.
func openTerminal(t *testing.T) (reader, screen *os.File) {
	t.Helper()
	reader, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	fd := int(reader.Fd())
	if err := unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: 200}); err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	if screen, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0); err != nil {
		t.Fatal(err)
	}
	return reader, screen
}

// On a terminal, top redraws the screen until it is interrupted. With --watch, it appends tables to a pipe.
func TestTopWatch(t *testing.T) {
	for _, isTerminal := range []bool{true, false} {
		path := writeKubectl(t, busyCluster)
		var reader, out *os.File
		var err error
		args, header := []string{"top", "--interval=1ms"}, "SERVICE"
		if isTerminal {
			reader, out = openTerminal(t)
			header = clearScreen + header
		} else if reader, out, err = os.Pipe(); err != nil {
			t.Fatal(err)
		} else {
			args = append(args, "--watch")
		}
		cmd := NewCommand(process.Streams{Out: terminal{out}, Err: io.Discard}, path)
		cmd.SetArgs(args)
		ctx, interrupt := context.WithCancel(wait.Context(t))
		result := make(chan error, 1)
		go func() {
			result <- cmd.ExecuteContext(ctx)
			_ = out.Close()
		}()
		tables := 0
		for lines := bufio.NewScanner(reader); lines.Scan(); {
			if strings.HasPrefix(lines.Text(), header) && lines.Scan() && regexp.MustCompile(busyRow).MatchString(lines.Text()) {
				tables++
			} else if strings.Contains(lines.Text(), "payments") {
				t.Errorf("terminal %t: unexpected row %q", isTerminal, lines.Text())
			}
			if tables == 2 || t.Failed() {
				interrupt()
			}
		}
		interrupt()
		_ = reader.Close()
		if err := <-result; err != nil || tables < 2 {
			t.Errorf("terminal %t: %d tables, %v", isTerminal, tables, err)
		}
	}
}

// With --watch, YAML reports form a stream of documents.
func TestTopWatchYAML(t *testing.T) {
	t.Parallel()
	reader, out := io.Pipe()
	cmd := NewCommand(process.Streams{Out: out, Err: io.Discard}, writeKubectl(t, busyCluster))
	cmd.SetArgs([]string{"top", "--interval=1ms", "--watch", "-o", "yaml"})
	ctx, interrupt := context.WithCancel(wait.Context(t))
	go func() { out.CloseWithError(cmd.ExecuteContext(ctx)) }()
	stream := yaml.NewDecoder(reader)
	for i := range 2 {
		var doc map[string]any
		if err := stream.Decode(&doc); err != nil || !strings.Contains(fmt.Sprint(doc), "failedPercent:50 ") {
			t.Errorf("document %d: %v, %v", i, doc, err)
		}
	}
	interrupt()
	if _, err := io.Copy(io.Discard, reader); err != nil {
		t.Error(err)
	}
}
