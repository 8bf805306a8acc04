package chart

import (
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

const listOldPods = "kubectl -n portolan-system get pods -l app.kubernetes.io/name=portolan-dataplane | grep -c Terminating"

// Helm does not wait for an open connection. It survives an upgrade and a rollback. A rollback to the latest release, a drain of
// the client's node and an uninstallation end it.
func TestHelmDoesNotWaitForConnections(t *testing.T) {
	u := newUser(t)
	u.timeout *= 2 // under the latest release, an old pod stays for up to 10 minutes
	const helm = "helm -n portolan-system --wait --timeout=11m "
	const upgrade = helm + `upgrade portolan "$ROOT/registrar/deploy/chart" --reset-values --set image.repository=registry.example.org/portolan,image.tag=v3 `
	u.run(t, "release="+repo.LatestRelease()+`
		mkdir previous
		(cd "$ROOT" && scripts/tools/source.sh "testdata/$release" "$OLDPWD/previous" registrar/deploy/chart)
		"$ROOT/scripts/lab/lab.sh" load portolan/registrar:previous "$ROOT/bin/$release"/{registrar,portolan}
		make push IMAGE=registry.example.org/portolan:v3
		`+helm+`install portolan previous/registrar/deploy/chart --create-namespace --set image.tag=previous
		`+upgrade+"\n"+awaitRollout)
	u.callPorts(t)
	awaitNoOldPods := "while " + listOldPods + "; do sleep 1; done\n"
	u.run(t, awaitNoOldPods)

	wantOpen := u.holdConnection(t, "upgraded")
	u.run(t, upgrade+"--set logLevel=warn\n"+helm+"rollback portolan\n"+awaitRollout)
	wantOpen()
	u.run(t, listOldPods)
	u.run(t, "kubectl drain node1 --ignore-daemonsets --force --timeout=1m --pod-selector=run=upgraded\nkubectl uncordon node1\n"+awaitNoOldPods)

	u.holdConnection(t, "rolled-back")
	u.run(t, helm+"rollback portolan 1\n"+awaitRollout)
	u.run(t, awaitNoOldPods)

	u.run(t, upgrade+"\n"+awaitRollout)
	wantOpen = u.holdConnection(t, "uninstalled")
	u.run(t, upgrade+"--set logLevel=warn\n"+awaitRollout)
	wantOpen()
	u.run(t, readScript(t, "docs/operate/uninstall.md", "## Remove the mesh"))
	u.deleteApplications(t)
	u.wantCleanNodes(t)
}

// holdConnection starts a pod on node1 that keeps one raw TCP connection to payments. The returned function waits for another echo.
func (u user) holdConnection(t *testing.T, pod string) (wantOpen func()) {
	t.Helper()
	u.run(t, "kubectl run "+pod+` --image=busybox:1.37 --restart=Never --annotations=endpoint.aether.io/ports=none \
		--overrides='{"spec": {"nodeName": "node1", "terminationGracePeriodSeconds": 1}}' --command -- \
		busybox sh -c 'while echo ping; do busybox sleep 1; done | busybox nc payments.aether.internal 5432'
		kubectl wait --for=condition=Ready --timeout=1m pod/`+pod)
	wantOpen = func() {
		t.Helper()
		u.run(t, "kubectl logs --follow --tail=0 "+pod+" | head -1 || true", "ping")
	}
	wantOpen()
	return wantOpen
}
