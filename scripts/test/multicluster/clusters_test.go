package multicluster

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// payments serves HTTP, gRPC and PostgreSQL. Each server reports which mesh it is in. The container mounts the
// PostgreSQL binaries of `make test-applications`, which works because the nodes share the machine's files.
const payments = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: payments}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: payments}
spec:
  selector: {matchLabels: {app: payments}}
  template:
    metadata:
      labels: {app: payments}
      annotations:
        endpoint.aether.io/ports: "8080,9090=h2,5432=tcp"
        endpoint.aether.io/export-to: "mesh-a,mesh-b"
    spec:
      serviceAccountName: payments
      terminationGracePeriodSeconds: 2
      containers:
      - name: api
        image: portolan/podserver:lab
        command: [/usr/local/bin/podserver, serve, --name=MESH, --container=api, "http:8080"]
      - name: grpc
        image: portolan/podserver:lab
        command: [/usr/local/bin/podserver, serve, --name=MESH, --container=grpc, "h2:9090"]
      - name: db
        image: portolan/podserver:lab
        command:
        - /bin/sh
        - -euc
        - |
          initdb --no-sync --username=postgres --auth=trust --pgdata=/data/db
          echo 'host all all all trust' >> /data/db/pg_hba.conf
          exec postgres -D /data/db -c 'listen_addresses=*' -c unix_socket_directories= -c fsync=off -c cluster_name=MESH
        env: [{name: PATH, value: /usr/bin}]
        readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 1}
        securityContext: {runAsUser: 1000, runAsGroup: 1000}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: programs, mountPath: /usr, subPath: usr, readOnly: true}
        - {name: programs, mountPath: /bin, subPath: usr/bin, readOnly: true}
        - {name: programs, mountPath: /lib, subPath: usr/lib, readOnly: true}
        - {name: programs, mountPath: /lib64, subPath: usr/lib64, readOnly: true}
        - {name: programs, mountPath: /etc/passwd, subPath: etc/passwd, readOnly: true}
      volumes:
      - {name: data, emptyDir: {}}
      - {name: programs, hostPath: {path: PROGRAMS, type: Directory}}
---
` + lab.Clients

// deployPods starts payments and a client in the namespace shop.
func (c cluster) deployPods(t *testing.T) {
	t.Helper()
	c.kubectl(t, "", "create", "namespace", "shop")
	manifests := strings.NewReplacer("MESH", c.name, "PROGRAMS", filepath.Join(c.Root, "bin/applications")).Replace(payments)
	c.kubectl(t, manifests, "-n", "shop", "apply", "-f", "-")
	c.kubectl(t, "", "-n", "shop", "rollout", "status", "--timeout=120s", "deployment/payments")
	c.kubectl(t, "", "-n", "shop", "rollout", "status", "--timeout=120s", "daemonset/client")
}

// callPayments sends n requests from the client to a port of a mesh's payments, and returns their result if it is the
// same for all.
func (c cluster) callPayments(t *testing.T, mesh string, port, n int) string {
	t.Helper()
	var tally answer.Tally
	if err := c.runPodserver(t.Context(), &tally, "get", "-n", fmt.Sprint(n), fmt.Sprintf("http://payments.shop.%s.example:%d/", mesh, port)); err != nil {
		return err.Error()
	}
	for got, count := range tally.Answers {
		if count == n {
			return got
		}
	}
	return fmt.Sprint(tally.Answers)
}

// awaitResponse waits until the client gets a response from a port of a mesh's payments.
func (c cluster) awaitResponse(t *testing.T, mesh string, port int, want string) {
	t.Helper()
	wait.For(t, func() string {
		if got := c.callPayments(t, mesh, port, 1); got != want {
			return fmt.Sprintf("%s calls port %d of %s: got %s, want %s", c.name, port, mesh, got, want)
		}
		return ""
	})
}

// queryDatabase asks the other mesh's PostgreSQL for its name.
func (c cluster) queryDatabase(t *testing.T, to cluster) {
	t.Helper()
	got, err := c.tryKubectl(t.Context(), "", "-n", "shop", "exec", "deployment/payments", "-c", "db", "--",
		"psql", "-wAtc", "SHOW cluster_name", "postgresql://postgres@payments.shop."+to.name+".example/postgres")
	if err != nil || got != to.name {
		t.Errorf("%s queries the database of %s: %q, %v", c.name, to.name, got, err)
	}
}

// callByPort calls HTTP, gRPC and PostgreSQL of the other mesh, and a port that nobody serves.
func (c cluster) callByPort(t *testing.T, to cluster) {
	t.Helper()
	c.awaitResponse(t, to.name, 8080, "200 "+to.name+":8080")
	if got := c.callPayments(t, to.name, 8080, 50); got != "200 "+to.name+":8080" {
		t.Errorf("%s calls HTTP of %s: %s", c.name, to.name, got)
	}
	var rpc answer.GRPC
	err := c.runPodserver(t.Context(), &rpc, "grpc", "payments.shop."+to.name+".example:9090")
	if caller := "URI=spiffe://" + c.name + ".example/ns/shop/sa/shop"; err != nil || rpc.Code != "OK" || rpc.Container != "grpc" || !strings.Contains(rpc.XFCC, caller) {
		t.Errorf("%s calls gRPC of %s: %+v, %v, want the caller %s", c.name, to.name, rpc, err, caller)
	}
	c.queryDatabase(t, to)
	c.awaitResponse(t, to.name, 7777, "503")
}

// Two clusters call each other's HTTP, gRPC and PostgreSQL ports, although their pod and service addresses overlap.
// The calls continue through each outage that the test causes.
func TestTwoClusters(t *testing.T) {
	a, b := startClusters(t, false)
	a.deployPods(t)
	b.deployPods(t)

	// One cluster exports through its FederationPeer, and the other through a pod annotation.
	sessions := a.readSessionAddress(t)
	a.peerWith(t, b, v1alpha1.FederationPeerSpec{Session: &v1alpha1.Session{}, Exports: []v1alpha1.Export{{Service: "payments.shop"}}})
	dialA := v1alpha1.FederationPeerSpec{
		Session: &v1alpha1.Session{Address: v1alpha1.Text(sessions)}, ExportNamespaces: []v1alpha1.NamespaceName{"shop"},
	}
	b.peerWith(t, a, dialA)
	a.callByPort(t, b)
	b.callByPort(t, a)

	t.Run("the process with the sessions hangs and is killed", func(t *testing.T) {
		wantUndisturbed(t, a, b, func() {
			a.killSessions(t)
			b.awaitSynced(t, a, time.Now())
		})
	})
	t.Run("the API servers hang", func(t *testing.T) {
		wantUndisturbed(t, a, b, func() {
			withoutAPI(t, a, b)
			b.awaitSynced(t, a, time.Now())
		})
	})
	t.Run("one of them and a machine", func(t *testing.T) { a.federateWithMachine(t, sessions) })
	t.Run("a rollback to the latest release and an upgrade", func(t *testing.T) { b.checkRollback(t, a) })
	t.Run("the programs of one are replaced", func(t *testing.T) {
		before := b.listImports(t)
		finish := [2]func(){a.startLoad(t, b), b.startLoad(t, a)}
		b.runRollout(t, "restart", "daemonset/portolan-registrar", "daemonset/portolan-dataplane", "deployment/portolan-federation")
		wait.Until(t, "the old data plane pods have exited", func() bool {
			return b.kubectl(t, "", "-n", lab.MeshNamespace, "get", "pods", "-o", "jsonpath={..deletionTimestamp}") == ""
		})
		finish[0]()
		finish[1]()
		if after := b.listImports(t); after != before {
			t.Errorf("it had the imports %s, and now has %s", before, after)
		}
	})
	t.Run("one moves to a company CA", func(t *testing.T) { a.moveToCompanyCA(t, b, dialA) })
	t.Run("a port is withdrawn", func(t *testing.T) {
		a.peerWith(t, b, v1alpha1.FederationPeerSpec{
			Session: &v1alpha1.Session{}, Exports: []v1alpha1.Export{{Service: "payments.shop", Ports: []v1alpha1.PortNumber{5432, 8080}}},
		})
		b.awaitResponse(t, a.name, 9090, "503")
		if got := b.callPayments(t, a.name, 8080, 50); got != "200 mesh-a:8080" {
			t.Errorf("another port: %s", got)
		}
		b.queryDatabase(t, a)
	})
	t.Run("a new port waits for the node", func(t *testing.T) { a.checkExportWaitsForNode(t, b) })
	t.Run("one deletes its peer", func(t *testing.T) {
		b.kubectl(t, "", "-n", lab.MeshNamespace, "delete", "federationpeer", a.name)
		wait.For(t, func() string {
			return b.kubectl(t, "", "-n", lab.MeshNamespace, "get", "importedservices", "-o", "name")
		})
		b.awaitResponse(t, a.name, 8080, "503")
		a.awaitResponse(t, b.name, 8080, "503")
		if got := b.callPayments(t, b.name, 8080, 50); got != "200 mesh-b:8080" {
			t.Errorf("without its peer the mesh calls itself: %s", got)
		}
	})
}
