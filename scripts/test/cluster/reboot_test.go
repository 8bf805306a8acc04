package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// rebooted is the node whose power is cut.
const rebooted = 2

// After a power cut of node2, which keeps only its disk, every pod of the mesh is in the
// mesh again without manual steps. The network plugin starts after the mesh and writes
// its configuration again, as most do at a node's boot. Until then the runtime cannot
// call DEL, so the registrar itself must remove the old attachments.
func TestReboot(t *testing.T) {
	r := startReboot(t, "reboot")
	list := r.removeList(t)
	r.awaitUnchained(t)
	r.setPower(t, "reboot")
	wait.Within(t, waitTimeout, func() string {
		if now, err := r.listAttachments(t.Context()); err != nil || len(now) > 0 {
			return fmt.Sprintf("still attached: %v (%v)", now, err)
		}
		left, err := r.listEndpoints(t.Context(), r.namespace)
		if err != nil {
			return err.Error()
		}
		// The client has no ServiceEndpoint, and one pod of payments is on the other node.
		if len(left) != 1 {
			return fmt.Sprintf("%d ServiceEndpoints are left, want that of the other node", len(left))
		}
		return ""
	})
	logChecked(t, "without a network on node%d and without a DEL, the registrar has removed its attachments %v and their ServiceEndpoints", rebooted, r.old)
	list.writePlain(t)
	r.awaitRecovered(t)
}

// After a power cut of node2, the network plugin starts before the mesh, and writes a changed configuration. Pods outside the mesh
// start with that configuration. Labeled and annotated pods wait until the registrar runs.
func TestRebootWaitsForTheMesh(t *testing.T) {
	r := startReboot(t, "rebootwait")
	const optOut = `{aether.io/services: "false"}`
	labeled := r.echo.namespace
	r.apply(t, labeled, onNode(strings.Replace(serverPod("registry", "8080"), `{endpoint.aether.io/ports: "8080"}`, optOut, 1), rebooted))
	r.awaitPods(t, labeled, "app=registry", 1)
	before := r.listContainers(t, labeled)
	resume := r.stopRegistrars(t)
	list := r.removeList(t)
	replaceFile(t, list.path, strings.Replace(list.original, `"hairpinMode":true`, `"hairpinMode":true,"mtu":1400`, 1))
	r.setPower(t, "reboot")
	wait.Within(t, waitTimeout, func() string {
		if r.listContainers(t, labeled)["registry"] == before["registry"] {
			return "the pod that opts out has not started again"
		}
		return ""
	})
	for _, namespace := range []string{labeled, r.namespace} {
		wait.Within(t, waitTimeout, func() string {
			if events := r.kubectl(t, "-n", namespace, "get", "events", "--field-selector=reason=FailedCreatePodSandBox"); !strings.Contains(events, "registrar is unavailable") {
				return "no pod waits: " + events
			}
			return ""
		})
	}
	node := fmt.Sprintf("node%d", rebooted)
	const servers = `for n in /run/netns/*; do ! nsenter --net="$n" ss -Htlnp | grep -q podserver || nsenter --net="$n" ip -o link show eth0; done`
	if out := r.inNode(t, node, "sh", "-c", servers); strings.Count(out, "eth0") != 1 || !strings.Contains(out, "mtu 1400") {
		t.Errorf("the interfaces of the servers that run without a registrar are %q, want only the registry's, with the new MTU", out)
	}
	logChecked(t, "without a registrar, only the pod that opts out has started on %s, with the changed configuration", node)
	resume()
	r.awaitRecovered(t)
}

// After a power cut of all nodes, no mesh pod can start before the signer, which is a pod itself.
func TestRebootOfAllNodes(t *testing.T) {
	r := startReboot(t, "coldstart")
	switchAll := func(command string) {
		for node := 1; node <= nodes; node++ {
			if err := r.lab.Run(context.WithoutCancel(t.Context()), r.lab.Script(), command, fmt.Sprint(node)); err != nil {
				t.Error(err)
			}
		}
	}
	before := r.listContainers(t, r.namespace)
	switchAll("off")
	// As if the certificates had expired meanwhile.
	stored, err := filepath.Glob(filepath.Join(r.lab.Dir, "node*/var/lib/portolan/ca"))
	for _, dir := range stored {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	if err != nil || len(stored) != nodes {
		t.Errorf("removed the certificates in %v (%v)", stored, err)
	}
	switchAll("on")
	r.awaitRestarted(t, before, slices.Collect(maps.Keys(before)))
	r.awaitRecovered(t)
}

// awaitRestarted waits until pods have other containers than before. The API server has the state from before a power cut until
// the kubelet updates it.
func (r *reboot) awaitRestarted(t *testing.T, before map[string]string, pods []string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		now := r.listContainers(t, r.namespace)
		for _, pod := range pods {
			if now[pod] == before[pod] {
				return pod + " has not started again"
			}
		}
		return ""
	})
}

// stopRegistrars stops all registrars until resume is called, or the test ends.
func (r *reboot) stopRegistrars(t *testing.T) (resume func()) {
	t.Helper()
	t.Cleanup(func() { // the next test needs the registrars
		if _, err := r.kubectlInput(context.WithoutCancel(t.Context()), "", "-n", meshNamespace, "patch", "daemonset/portolan-registrar", "--patch", startRegistrars); err != nil {
			t.Error(err)
		}
	})
	r.kubectl(t, "-n", meshNamespace, "patch", "daemonset/portolan-registrar", "--patch", stopRegistrars)
	r.awaitPods(t, meshNamespace, registrars, 0)
	return func() {
		r.kubectl(t, "-n", meshNamespace, "patch", "daemonset/portolan-registrar", "--patch", startRegistrars)
		r.awaitPods(t, meshNamespace, registrars, nodes)
	}
}

// A power cut of node2 loses the mesh's list, as on a node whose /etc is in memory, so the pods start outside the mesh. When the
// registrar starts, it adopts them without a restart, and removes the attachments from before the power cut, for which there
// was no DEL.
func TestRebootBeforeTheMesh(t *testing.T) {
	r := startReboot(t, "rebootalone")
	before := r.listContainers(t, r.namespace)
	resume := r.stopRegistrars(t)
	if err := os.Remove(filepath.Join(r.confDir(), "00-multus-portolan.conflist")); err != nil {
		t.Fatal(err)
	}
	r.setPower(t, "reboot")
	r.awaitRestarted(t, before, slices.Collect(maps.Keys(r.old)))
	r.awaitReady(t)
	const captures = `for n in /run/netns/*; do nsenter --net="$n" nft list tables; done | grep portolan; true`
	if out := r.inNode(t, fmt.Sprintf("node%d", rebooted), "sh", "-c", captures); out != "" {
		t.Fatalf("pods of node%d are in the mesh without a registrar: %s", rebooted, out)
	}
	running := r.listContainers(t, r.namespace)
	logChecked(t, "without a registrar %d pods of node%d have started outside the mesh", len(r.old), rebooted)
	resume()
	r.awaitRecovered(t)
	if now := r.listContainers(t, r.namespace); !equalMaps(running, now) {
		t.Errorf("containers were %v, are %v after the registrars' start", running, now)
	}
}

// reboot is a namespace with pods of the mesh on both nodes.
type reboot struct {
	*cluster
	namespace string
	// others are additional pods on the node, each in a separate service. With this many attachments, the registrar
	// removes all of them in one step only after a reboot.
	others []string
	// old are the node's attachments before the power cut, by pod.
	old map[string]string
	// echo runs in a second namespace, which uses the mesh for Kubernetes Services.
	echo echoApp
}

// startReboot creates the pods and waits until they serve.
func startReboot(t *testing.T, namespace string) *reboot {
	t.Helper()
	r := &reboot{cluster: newScenario(t, namespace), namespace: namespace, others: []string{"one", "two"}}
	r.apply(t, namespace, paymentsApp)
	r.echo = r.startEcho(t, namespace+"-services")
	for _, name := range r.others {
		r.apply(t, namespace, onNode(serverPod(name, "8080"), rebooted))
	}
	r.awaitReady(t)
	r.awaitServices(t)
	r.echo.awaitTransport(t, mutualTLS)
	var err error
	if r.old, err = r.listAttachments(t.Context()); err != nil || len(r.old) != 2+len(r.others) {
		t.Fatalf("node%d has the attachments %v (%v), want a client, a server and %v", rebooted, r.old, err, r.others)
	}
	return r
}

// awaitReady waits until all pods are Ready, and returns the clients and the others.
func (r *reboot) awaitReady(t *testing.T) (callers, servers []corev1.Pod) {
	t.Helper()
	callers, servers = r.awaitPods(t, r.namespace, "app=client", nodes), r.awaitPods(t, r.namespace, "app=payments", 2)
	for _, name := range r.others {
		servers = append(servers, r.awaitPods(t, r.namespace, "app="+name, 1)...)
	}
	return callers, servers
}

// awaitServices waits until both nodes can call all pods.
func (r *reboot) awaitServices(t *testing.T) {
	t.Helper()
	r.awaitServing(t, r.namespace, "payments", 2)
	for _, name := range r.others {
		r.awaitServing(t, r.namespace, name, 1)
	}
}

// listAttachments returns the node's attachments of the namespace, by pod.
func (r *reboot) listAttachments(ctx context.Context) (map[string]string, error) {
	s, err := r.registrarStatus(ctx, rebooted)
	if err != nil {
		return nil, err
	}
	all := map[string]string{}
	for _, a := range s.Attachments {
		if a.Namespace == r.namespace {
			all[a.Pod] = a.Attachment
		}
	}
	return all, nil
}

// setPower cuts the node's power (off), switches it on, or both (reboot).
func (r *reboot) setPower(t *testing.T, command string) {
	t.Helper()
	if err := r.lab.Run(context.WithoutCancel(t.Context()), r.lab.Script(), command, fmt.Sprint(rebooted)); err != nil {
		t.Error(err)
	}
}

// networkList is the removed network configuration of the node.
type networkList struct{ path, original string }

// removeList removes the node's network configuration until the test ends.
func (r *reboot) removeList(t *testing.T) networkList {
	t.Helper()
	l := networkList{path: filepath.Join(r.confDir(), primaryFile)}
	original, err := os.ReadFile(l.path)
	if err != nil {
		t.Fatal(err)
	}
	l.original = string(original)
	if err := os.Remove(l.path); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.writePlain(t) })
	return l
}

// writePlain writes the configuration, as the network plugin does.
func (l networkList) writePlain(t *testing.T) {
	t.Helper()
	replaceFile(t, l.path, l.original)
}

func (r *reboot) confDir() string {
	return filepath.Join(r.lab.Dir, fmt.Sprintf("node%d/etc/cni/net.d", rebooted))
}

// awaitUnchained waits until the registrar has removed its copy of a configuration that is gone.
func (r *reboot) awaitUnchained(t *testing.T) {
	t.Helper()
	wait.Until(t, "the mesh's list is removed", func() bool { return !isChained(t, r.confDir()) })
}

// awaitRecovered waits until the node has new attachments of its pods and no others, and
// checks that both nodes can call all pods by mTLS, through mesh names and through a Kubernetes Service.
func (r *reboot) awaitRecovered(t *testing.T) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		s, err := r.registrarStatus(t.Context(), rebooted)
		if err != nil {
			return err.Error()
		}
		if !s.Ready {
			return "the registrar is not ready: " + s.Missing
		}
		now, err := r.listAttachments(t.Context())
		if err != nil {
			return err.Error()
		}
		again := 0
		for pod, attachment := range now {
			if was, known := r.old[pod]; known && attachment != was {
				again++
			}
		}
		if again != len(r.old) {
			return fmt.Sprintf("%d of %v are attached again", again, r.old)
		}
		return ""
	})
	callers, servers := r.awaitReady(t)
	r.awaitServices(t)
	wait.Within(t, waitTimeout, func() string {
		return r.attachmentsDiffer(t.Context(), r.namespace, slices.Concat(callers, servers))
	})
	caller := "URI=spiffe://aether.internal/ns/" + r.namespace + "/sa/shop"
	payments := "http://payments." + r.namespace + ".aether.internal"
	for i := range callers {
		tally := r.sendRequests(t, &callers[i], "-n", "40", "-keepalive=false", payments+"/", payments+":9090/")
		if n, answers := failedResponses(tally); n != 0 || len(sortedKeys(tally.Answers)) != 4 {
			t.Errorf("%s: %v, %v, want both ports of both servers", callers[i].Spec.NodeName, tally.Answers, answers)
		}
		for xfcc, n := range tally.Callers {
			if !strings.Contains(xfcc, caller) {
				t.Errorf("%s: %d requests had the caller %q, want %s", callers[i].Spec.NodeName, n, xfcc, caller)
			}
		}
	}
	r.echo.awaitTransport(t, mutualTLS)
	logChecked(t, "node%d has recovered by itself: %d pods are attached again and no others, both servers serve both nodes by mTLS", rebooted, len(r.old))
}
