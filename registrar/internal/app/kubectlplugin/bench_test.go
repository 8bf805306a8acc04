package kubectlplugin

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

var benchedPlugin = flag.String("plugin", "../../../../bin/kubectl-portolan", "the `binary` that BenchmarkCommands measures")

// replayedCommands holds the command lines for a replayMesh, by name. top-all takes the console's reading, twice.
var replayedCommands = [][2]string{
	{"top", "top -n shop --interval=1ms"},
	{"top-all", "top -A --interval=1ms"},
	{"access", "access -n shop"},
	{"outside", "outside -n shop"},
	{"check", "check"},
	{"status", "status"},
	{"status-node", "status node0001"},
	{"explain", "explain -n shop deploy/app-0 app-1.aether.internal:8080"},
	{"tap", "tap -n shop deploy/app-0"},
	{"reconnect", "reconnect -n shop --dry-run"},
	{"fault", "fault -n shop deploy/app-0 --port 8080 --from mesh --abort 503"},
}

// BenchmarkCommands runs each command of a plugin binary against replayed clusters. docs/contributing/benchmarks.md explains
// the figures.
func BenchmarkCommands(b *testing.B) {
	for _, command := range replayedCommands {
		for _, nodes := range []int{10, 100, 1000} {
			b.Run(fmt.Sprintf("%s/%d", command[0], nodes), func(b *testing.B) {
				c := startReplay(b, replayMesh{nodes: nodes})
				var total processUsage
				for b.Loop() {
					usage := measurePlugin(b, c, strings.Fields(command[1]))
					total = processUsage{total.cpu + usage.cpu, max(total.peakKiB, usage.peakKiB)}
				}
				n := float64(b.N)
				b.ReportMetric(float64(c.nodeBytes.Load())/1e3/n, "node-kB")
				b.ReportMetric(float64(c.apiBytes.Load())/1e3/n, "API-kB")
				b.ReportMetric(float64(c.requests.Load())/n, "requests")
				b.ReportMetric(total.cpu.Seconds()/n, "CPU-s")
				b.ReportMetric(float64(total.peakKiB)/1024, "peak-MiB")
			})
		}
	}
}

type processUsage struct {
	cpu     time.Duration
	peakKiB int
}

// measurePlugin returns the usage of the plugin's own process. The result of wait4 would include the CPU time of its children,
// and the memory of its parent.
func measurePlugin(b *testing.B, c *replayCluster, args []string) (usage processUsage) {
	b.Helper()
	var report bytes.Buffer
	cmd := exec.CommandContext(b.Context(), *benchedPlugin, args...)
	cmd.Env, cmd.Stderr = []string{"PATH=" + filepath.Dir(c.program) + ":" + os.Getenv("PATH")}, &report
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	var exit unix.Siginfo
	for ticks := time.Tick(5 * time.Millisecond); exit.Signo == 0; <-ticks {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid))
		if _, peak, ok := strings.Cut(string(text), "VmHWM:"); ok { // it is gone when the process exits
			usage.peakKiB, _ = strconv.Atoi(strings.Fields(peak)[0])
		}
		if err := unix.Waitid(unix.P_PID, cmd.Process.Pid, &exit, unix.WEXITED|unix.WNOWAIT|unix.WNOHANG, nil); err != nil {
			b.Fatal(err)
		}
	}
	var cpu unix.Timespec
	clockErr := unix.ClockGettime(int32(^cmd.Process.Pid<<3|2), &cpu) // the ID that clock_getcpuclockid returns
	if err := cmd.Wait(); err != nil || clockErr != nil {
		b.Fatalf("%v, %v: %s", err, clockErr, &report)
	}
	usage.cpu = time.Duration(cpu.Nano())
	return usage
}
