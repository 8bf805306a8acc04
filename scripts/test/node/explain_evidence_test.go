package node

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// explain does not say that a call works after it has only failed, even if the configuration is correct as far as the
// registrar can see. One failed call is enough.
func TestExplainAfterFailedCalls(t *testing.T) {
	n := startNode(t, node.Options{})
	client := addClient(t, n, "client")
	addServer := func(t *testing.T, name, ports, listen string) *node.Pod {
		t.Helper()
		return addPod(t, n, node.PodSpec{
			Name: name, Annotations: map[string]string{annotation.KeyPorts: ports}, Servers: []node.Server{{Container: "app", Listen: []string{listen}}},
		})
	}
	succeed := func(t *testing.T, call string) {
		t.Helper()
		t.Logf("%s responds with %s", call, callService(t, client, call))
		result := "succeeded$"
		if strings.HasSuffix(call, ":5432") {
			result = "connected; the mesh cannot see errors inside raw TCP$"
		}
		awaitVerdict(t, n, "client "+call, 0, "reaches port .*; the last .* "+result)
	}
	const unseen = "reaches port .*; no recent call was seen, so this result is based on the configuration and a test connection$"

	t.Run("application hangs", func(t *testing.T) {
		const call = "slow.aether.internal:8080"
		addServer(t, "slow", "8080", "http:8080")
		awaitVerdict(t, n, "client "+call, 0, unseen)
		succeed(t, call)
		// On a busy machine, the client may give up before its request has reached the application.
		wait.Within(t, readyTimeout, func() string {
			if got, err := client.Curl(t.Context(), "--max-time", "1", "http://"+call+"/?hold=1m"); err == nil {
				t.Fatalf("the application responded with %s", got)
			}
			return describeWrongVerdict(t, n, "client "+call, 2, "from default/client to port 8080 of default/slow failed, because the client gave up before a response arrived")
		})
	})
	t.Run("TLS on an HTTP port", func(t *testing.T) {
		const call = "db.aether.internal:5432"
		db := addServer(t, "db", "5432", "tcp:5432")
		awaitVerdict(t, n, "client "+call, 0, unseen)
		awaitVerdict(t, n, "client postgres://app:secret@db/orders", 2, "^db is the mesh service default/db: port 5432 of default/db is declared as HTTP.* write 5432=tcp ")
		if got, err := client.Curl(t.Context(), "https://"+call+"/"); err == nil {
			t.Fatalf("TLS got the response %s", got)
		}
		awaitVerdict(t, n, "client "+call, 2, "failed, because the client uses TLS or raw TCP on an HTTP port: .* write 5432=tcp ")
		removePod(t, db)
		addServer(t, "db", "5432=tcp", "tcp:5432")
		awaitVerdict(t, n, "client "+call, 1, "the port's protocol is now tcp: "+repeatCall)
		succeed(t, call)
	})
	t.Run("raw TCP server does not accept", func(t *testing.T) {
		const call = "cache.aether.internal:5432"
		cache := addServer(t, "cache", "5432=tcp", "tcp:5432")
		awaitVerdict(t, n, "client "+call, 0, unseen)
		succeed(t, call)
		addFirewallRule(t, cache, "tcp dport 5432 reject with tcp reset")
		// A connection that is open during a periodic sample counts as a success.
		wait.Within(t, readyTimeout, func() string {
			_, _ = client.Curl(t.Context(), "http://"+call+"/")
			return describeWrongVerdict(t, n, "client "+call, 0, "closed without data from the server, so this result is based on the configuration$")
		})
	})
	t.Run("HTTP/2 only", func(t *testing.T) {
		const call = "grpc.aether.internal:9090"
		grpc := addServer(t, "grpc", "9090", "h2:9090")
		awaitVerdict(t, n, "client "+call, 0, unseen)
		t.Logf("%s responds with %s", call, callService(t, client, call))
		awaitVerdict(t, n, "client "+call, 2, "write 9090=h2 ")
		removePod(t, grpc)
		addServer(t, "grpc", "9090=h2", "h2:9090")
		awaitVerdict(t, n, "client "+call, 1, "the port's protocol is now h2: "+repeatCall)
		succeed(t, call)
	})
}
