package cluster

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// An Envoy that is stopped, and one with a single frozen worker, are restarted, and then carry calls again. Mesh DNS keeps running.
func TestHungEnvoy(t *testing.T) {
	const namespace, restartTimeout = "hung", 3 * time.Minute
	c := newScenario(t, namespace)
	c.apply(t, namespace, paymentsApp)
	callers, before := c.awaitPods(t, namespace, "app=client", nodes), c.awaitPods(t, meshNamespace, dataplanes, nodes)
	c.awaitServing(t, namespace, "payments", 2)
	findEnvoy := func(node int) int {
		pid, err := c.lab.Process(node, "/usr/local/bin/envoy")
		if err != nil {
			t.Fatal(err)
		}
		return pid
	}
	if err := syscall.Kill(findEnvoy(1), syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	programtest.FreezeThread(t, findEnvoy(2), "wrk:worker_0")

	wait.Within(t, restartTimeout, func() string {
		pods, err := c.listPods(t.Context(), meshNamespace, dataplanes)
		if err != nil {
			return err.Error()
		}
		for i, pod := range pods {
			envoy := pod.Status.ContainerStatuses[1].RestartCount - before[i].Status.ContainerStatuses[1].RestartCount
			dns := pod.Status.ContainerStatuses[0].RestartCount - before[i].Status.ContainerStatuses[0].RestartCount
			if envoy != 1 || dns != 0 {
				return fmt.Sprintf("on %s, Envoy has restarted %d times, and mesh DNS %d times", pod.Spec.NodeName, envoy, dns)
			}
		}
		return ""
	})
	for i := range callers {
		wait.Within(t, waitTimeout, func() string {
			got := c.sendRequests(t, &callers[i], "-n", "20", "http://payments."+namespace+".aether.internal/").Answers
			if keys := sortedKeys(got); len(keys) != 2 || !strings.HasPrefix(keys[0], "200 ") || !strings.HasPrefix(keys[1], "200 ") {
				return fmt.Sprintf("%s got %v, want responses from both pods", callers[i].Name, got)
			}
			return ""
		})
	}
}
