package quickstart

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	curlFromStorage = "kubectl -n storage exec deploy/client -- curl -sS "
	// listStorageState changes if a container restarts, or if a manifest of the application changes.
	listStorageState = `kubectl -n storage get pods -o jsonpath='{.items[*].status.containerStatuses[*].containerID}'
		kubectl -n storage get services,statefulsets,deployments -o jsonpath='{.items[*].spec}'`
	readStorageLog = "kubectl -n storage logs deploy/client"
)

// followStatefulGuide takes SeaweedFS from the label to request metrics on each of its busy ports, locks it down, and takes
// it out of the mesh again. No container restarts, no manifest changes, and each step leaves the application working.
func (r reader) followStatefulGuide(t *testing.T) {
	t.Helper()
	guide := readDocument(t, "docs/guides/stateful-applications.md")
	r.run(t, "make lab-seaweedfs-image")
	r.runSection(t, guide, "## Before you begin")
	r.awaitObjects(t)
	state := r.run(t, listStorageState)

	r.runStep(t, guide.take(t, "## Add the label"))
	r.awaitOutput(t, "kubectl portolan reconnect -n storage --dry-run", `would reset \d+ plaintext connections after inspecting 8 pods`)
	r.runSection(t, guide, "## Add the label")
	r.awaitObjects(t)

	r.markStoragePorts(t, guide)
	r.awaitObjects(t)
	r.checkStorageMetrics(t, guide)
	r.checkDialedMasters(t)
	r.checkStorageConsole(t)

	failures := r.countFailedObjects(t)
	r.runSection(t, guide, "## Restrict the callers")
	r.awaitOutput(t, "kubectl -n storage exec deploy/client -- curl -sS -o /dev/null -w '%{http_code}' http://seaweedfs-volume:8080/status", "^403$")
	r.awaitObjects(t)
	if now := r.countFailedObjects(t); now != failures {
		t.Errorf("the access rules have failed %d objects", now-failures)
	}

	r.runSection(t, guide, "## Undo")
	r.awaitObjects(t)
	r.run(t, listStorageState, "^"+regexp.QuoteMeta(state)+"$")
	guide.wantFinished(t)
	r.run(t, "kubectl delete namespace storage")
}

// awaitObjects waits until the client has stored and read ten more objects in a row.
func (r reader) awaitObjects(t *testing.T) {
	t.Helper()
	earlier := len(r.run(t, readStorageLog))
	wait.Output(t, 2*time.Minute, func() string { return r.run(t, readStorageLog)[earlier:] }, `(stored \d+\n){10}$`)
}

func (r reader) countFailedObjects(t *testing.T) int {
	t.Helper()
	return len(regexp.MustCompile(`(?m)^failed \d+$`).FindAllString(r.run(t, readStorageLog), -1))
}

// markStoragePorts checks that the guide's command is the one that check prints, and that it leaves nothing to mark.
func (r reader) markStoragePorts(t *testing.T, guide *document) {
	t.Helper()
	const heading = "## Mark the HTTP ports"
	check, mark := guide.take(t, heading), guide.take(t, heading)
	r.awaitOutput(t, check.script, regexp.QuoteMeta(mark.script))
	if out := r.runStep(t, check); strings.Count(out, "kubectl annotate") != 1 {
		t.Errorf("check prints more than one command:\n%s", out)
	}
	r.runStep(t, mark)
	r.awaitOutput(t, check.script, "reconnect --outdated")
	r.runSection(t, guide, heading)
	r.awaitOutput(t, check.script, "^healthy")
}

// checkStorageMetrics waits until top shows successful requests for each busy port, under the component that serves it.
func (r reader) checkStorageMetrics(t *testing.T, guide *document) {
	t.Helper()
	top := guide.take(t, "## See each port")
	wait.Within(t, 2*time.Minute, func() string {
		out := r.run(t, top.script)
		for port, component := range map[int]string{8333: "s3", 8888: "filer", 18888: "filer", 9333: "master", 19333: "master", 8080: "volume"} {
			row := fmt.Sprintf(`(?m)^seaweedfs-%s\S* +seaweedfs_%[1]s +%d +(http|h2)\S* +\S+ +[0-9.]*[1-9][0-9.]* +0 `, component, port)
			if !regexp.MustCompile(row).MatchString(out) {
				return fmt.Sprintf("port %d has no requests:\n%s", port, out)
			}
		}
		return ""
	})
	r.runStep(t, top)
}

// checkDialedMasters checks that requests reach the master that the client has dialed, whatever their Host header says.
func (r reader) checkDialedMasters(t *testing.T) {
	t.Helper()
	leaders := 0
	for i := range 3 {
		out := r.run(t, curlFromStorage+"-H 'Host: seaweedfs-master:9333' 'http://seaweedfs-master-"+strconv.Itoa(i)+".seaweedfs-master:9333/cluster/status?[1-20]'")
		// A master's peers are the other two.
		if regexp.MustCompile(fmt.Sprintf(`"Peers":\[[^\]]*master-%d`, i)).MatchString(out) || strings.Count(out, `"Peers"`) != 20 {
			t.Errorf("another master has answered for master %d:\n%s", i, out)
		}
		leaders += strings.Count(out, `"IsLeader":true`)
	}
	if leaders != 20 {
		t.Errorf("the leader has answered %d of the 60 requests, want 20", leaders)
	}
}

func (r reader) checkStorageConsole(t *testing.T) {
	t.Helper()
	console := r.openTerminal(t, "kubectl portolan console")
	address := console.awaitOutput(t, `http://127\.0\.0\.1:\d+/`)
	for _, component := range []string{"s3", "filer", "master", "volume"} {
		awaitConsole(t, address, "seaweedfs[-_]"+component)
	}
	pauseForPictures(t, 90*time.Second)
	takePicture(t, address, "tutorial-stateful")
	console.interrupt(t)
}
