package multicluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// wantUndisturbed runs do while the clusters call each other continuously. It checks that no call fails, and that
// nothing is rewritten or resent to an Envoy.
func wantUndisturbed(t *testing.T, a, b cluster, do func()) {
	t.Helper()
	before := [2]string{a.describeChanges(t), b.describeChanges(t)}
	finish := [2]func(){a.startLoad(t, b), b.startLoad(t, a)}
	do()
	for i, c := range []cluster{a, b} {
		finish[i]()
		if d := cmp.Diff(before[i], c.describeChanges(t)); d != "" {
			t.Errorf("%s (-before +after):\n%s", c.name, d)
		}
	}
}

// listImports returns the services of other meshes with their versions.
func (c cluster) listImports(t *testing.T) string {
	t.Helper()
	return c.kubectl(t, "", "-n", lab.MeshNamespace, "get", "importedservices", "-o", `jsonpath={range .items[*]}{.metadata.name} {.metadata.resourceVersion}{"\n"}{end}`)
}

// describeChanges returns the imports, and what the registrar has sent to Envoy.
func (c cluster) describeChanges(t *testing.T) string {
	t.Helper()
	out := c.listImports(t)
	metrics, err := c.Command(t.Context(), c.Script(), "node", "1", "curl", "-sS", "http://127.0.0.1:15070/metrics").Output()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(metrics)) {
		if strings.HasPrefix(line, "portolan_xds_sent_resources_total") {
			out += "\n" + strings.TrimSpace(line)
		}
	}
	return out
}

// startLoad calls two ports of the other mesh's payments from the client until the returned function is called, which
// fails the test unless all calls succeeded.
func (c cluster) startLoad(t *testing.T, to cluster) (finish func()) {
	t.Helper()
	payments := "http://payments.shop." + to.name + ".example:"
	calls := []string{"/usr/local/bin/podserver", "get", "-until-eof", "-c", "10", "-rate", "50", payments + "8080", payments + "9090"}
	// Use containerd directly, because kubectl exec exits if the API server hangs for a minute.
	container := c.kubectl(t, "", "-n", "shop", "get", "pods", "-l", "app=client", "-o", "jsonpath={.items[0].status.containerStatuses[0].containerID}")
	ctr := []string{c.Script(), "node", "1", "ctr", "-n", "k8s.io", "task", "exec", "--exec-id=load", strings.TrimPrefix(container, "containerd://")}
	requests := load.Start(t, c.name+" calls "+to.name, c.Command(t.Context(), append(ctr, calls...)...))
	wait.For(t, func() string { // the load must start before the disruption
		_, err := findProcess(func(args string) bool { return strings.HasPrefix(args, strings.Join(calls, " ")+" ") })
		return errorText(err)
	})
	return func() {
		t.Helper()
		requests.Stop(t, load.Want{From: []string{to.name + ":8080", to.name + ":9090"}})
	}
}

// errorText returns an error's message, or "" for nil.
func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// leaseHolder returns the name of the active federation pod.
func (c cluster) leaseHolder(t *testing.T) string {
	t.Helper()
	name, _, _ := strings.Cut(c.kubectl(t, "", "-n", lab.MeshNamespace, "get", "lease", "portolan-federation", "-o", "jsonpath={.spec.holderIdentity}"), "/")
	return name
}

// killSessions suspends the active federation process until another process has taken over, and then kills it.
func (c cluster) killSessions(t *testing.T) {
	t.Helper()
	former := c.leaseHolder(t)
	pid, err := findProcess(func(args string) bool {
		return strings.HasPrefix(args, "/usr/local/bin/registrar federation run --name="+former+" ")
	})
	if err == nil {
		err = syscall.Kill(pid, syscall.SIGSTOP)
	}
	if err != nil {
		t.Fatal(err)
	}
	wait.For(t, func() string {
		if now := c.leaseHolder(t); now == former || now == "" {
			return "nobody takes the place of " + former
		}
		return ""
	})
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
}

// awaitSynced waits until the session with another mesh is synced and was renewed after since.
func (c cluster) awaitSynced(t *testing.T, with cluster, since time.Time) {
	t.Helper()
	wait.For(t, func() string {
		got := c.kubectl(t, "", "-n", lab.MeshNamespace, "get", "federationpeer", with.name, "-o", "jsonpath={.status.session} {.status.lastContact}")
		state, text, _ := strings.Cut(got, " ")
		if contact, err := time.Parse(time.RFC3339, text); err != nil || state != "synced" || !contact.After(since) {
			return fmt.Sprintf("%s has the session %s, want synced after %s", c.name, got, since.Format(time.RFC3339))
		}
		return ""
	})
}

// findProcess returns a process of any pod whose arguments match. Each argument is followed by a space.
func findProcess(match func(args string) bool) (pid int, err error) {
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		return 0, err
	}
	for _, file := range files {
		if line, err := os.ReadFile(file); err == nil && match(strings.ReplaceAll(string(line), "\x00", " ")) {
			return strconv.Atoi(filepath.Base(filepath.Dir(file)))
		}
	}
	return 0, errors.New("no process has the expected arguments")
}

// withoutAPI suspends the clusters' API servers for a minute or, with -short, until the federation process has lost
// its Lease.
func withoutAPI(t *testing.T, clusters ...cluster) {
	t.Helper()
	pause := time.Minute
	if testing.Short() {
		pause = 15 * time.Second
	}
	var servers []int
	for _, c := range clusters {
		text, err := os.ReadFile(filepath.Join(c.Dir, "pid/kube-apiserver"))
		if err != nil {
			t.Fatal(err)
		}
		pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
		if err != nil {
			t.Fatal(err)
		}
		servers = append(servers, pid)
	}
	signal := func(s syscall.Signal) {
		for _, pid := range servers {
			if err := syscall.Kill(pid, s); err != nil {
				t.Error(err)
			}
		}
	}
	signal(syscall.SIGSTOP)
	time.Sleep(pause)
	signal(syscall.SIGCONT)
}
