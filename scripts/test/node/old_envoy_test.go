package node

import (
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// namedPairs are connections by their description.
type namedPairs map[string]streamtest.Pair

// wantOpen fails unless each connection carries a byte in both directions.
func (pairs namedPairs) wantOpen(t *testing.T) {
	t.Helper()
	for name, p := range pairs {
		for _, d := range streamtest.Directions() {
			writer, reader := p.Ends(d)
			_, writeErr := writer.Write([]byte{0})
			_, readErr := reader.Read(make([]byte, 1))
			if err := errors.Join(writeErr, readErr); err != nil {
				t.Fatalf("%s, %s: %v", name, d, err)
			}
		}
	}
}

// wantReset fails unless both applications of each connection get a reset.
func (pairs namedPairs) wantReset(t *testing.T) {
	t.Helper()
	for name, p := range pairs {
		if client, server := streamtest.Read(p.Client), streamtest.Read(p.Server); client.End != streamtest.Reset || server.End != streamtest.Reset {
			t.Errorf("%s: the client got %v and the server %v, want resets", name, client, server)
		}
	}
}

// outdatedScene adds a WebSocket server, and a server outside the mesh, whose connections have no frames.
type outdatedScene struct {
	streamScene

	upgrades, plainTCP, plainUpgrades *streamtest.Server
	plainHTTPAddress, plainTCPAddress string
}

func (c *cluster) addOutdatedScene(t *testing.T, name string) outdatedScene {
	t.Helper()
	s := outdatedScene{streamScene: c.addStreamScene(t, name)}
	outsider := c.addNamed(t, shop, node.PodSpec{Name: name + "-outsider", Annotations: map[string]string{annotation.KeyManaged: "false"}})
	s.upgrades = streamtest.Listen(t, s.server.Netns, 8080)
	s.plainTCP, s.plainUpgrades = streamtest.Listen(t, outsider.Netns, 5432), streamtest.Listen(t, outsider.Netns, 8080)
	// The mesh carries a Service only if one of its endpoints is in the mesh.
	plain := c.addService(t, name+"-plain", outsider, c.addServer(t, name+"-other"))
	s.plainHTTPAddress, s.plainTCPAddress = plain.Address(80), plain.Address(81)
	return s
}

// connectServices opens raw and upgraded connections that need the label aether.io/services.
func (s outdatedScene) connectServices(t *testing.T) namedPairs {
	t.Helper()
	return namedPairs{
		"raw TCP by Service":   s.connect(t, byService),
		"raw TCP by pod IP":    s.connect(t, byPodIP),
		"WebSocket by Service": s.upgrades.Upgrade(t, s.client.Netns, s.findAddress(byService, 8080), "server"),
		"raw TCP in plaintext": s.plainTCP.Connect(t, s.client.Netns, s.plainTCPAddress),
		"WebSocket, no frames": s.upgradeInPlaintext(t),
	}
}

func (s outdatedScene) upgradeInPlaintext(t *testing.T) streamtest.Pair {
	t.Helper()
	return s.plainUpgrades.Upgrade(t, s.client.Netns, s.plainHTTPAddress, "server")
}

// replaceEnvoy starts the next Envoy, and drains the old one as its pod does. The channel tells when that has exited.
func (c *cluster) replaceEnvoy(t *testing.T) <-chan error {
	t.Helper()
	socket := c.node.AdminPath(c.node.Envoy)
	retire, err := c.node.SurgeEnvoy(t.Context())
	must(t, err)
	exited := make(chan error, 1)
	var draining sync.WaitGroup
	t.Cleanup(draining.Wait)
	draining.Go(func() { exited <- retire(t.Context()) })
	wait.Until(t, "the drain has begun", func() bool {
		return slices.ContainsFunc(c.listOldEnvoys(t), func(e oldEnvoy) bool { return e.Admin == socket })
	})
	return exited
}

type oldEnvoy struct {
	Admin string
	Since time.Time
}

func (c *cluster) listOldEnvoys(t *testing.T) []oldEnvoy {
	t.Helper()
	return nodetest.QueryRegistrar[struct{ OldEnvoys []oldEnvoy }](t, c.node, "status").OldEnvoys
}

// awaitOldEnvoyCheck waits for a finding. It ignores the exit status, because another check fails after a minute, when it
// notices that the scenes' clients listen on no port.
func (c *cluster) awaitOldEnvoyCheck(t *testing.T, pattern string) {
	t.Helper()
	wait.For(t, func() string {
		out, _ := exec.CommandContext(t.Context(), c.node.Binary("registrar"), "check").Output()
		if !regexp.MustCompile("old Envoys " + pattern).MatchString(strings.Join(strings.Fields(string(out)), " ")) {
			return "no " + pattern + " in " + string(out)
		}
		return ""
	})
}

func (c *cluster) restartRegistrarAbruptly(t *testing.T) {
	t.Helper()
	must(t, errors.Join(c.node.Registrar.Kill(), c.node.StartRegistrar(t.Context()), c.node.WaitReady(t.Context())))
}

// The tools name an old Envoy and its workloads, also after a restart of the registrar. Only `reconnect --outdated` resets its
// connections, and only those of the selected workload. The same flag completes the removal of the label.
func TestOutdatedConnections(t *testing.T) {
	c := startAccessCluster(t, shop)
	s, other := c.addOutdatedScene(t, "a"), c.addStreamScene(t, "b")
	ofClient, ofOther := s.connectServices(t), namedPairs{}
	ofClient["raw TCP by hostname"] = s.connect(t, byHostname)
	for path, p := range other.connectAll(t) {
		ofOther[string(path)] = p
	}
	exited := c.replaceEnvoy(t)
	current := s.connectServices(t)
	byName := namedPairs{"raw TCP by hostname": s.connect(t, byHostname)}

	const holders = `held by pod/a-client in shop \(6 connections\), pod/a-server in shop \(4 connections\), pod/b-client in shop \(3 connections\)`
	awaitRegistrarOutput(t, c.node, "status", 0, `old Envoy admin \(v\S+, envoy 1\.\S+\), replaced at \S+: `+holders)
	c.awaitOldEnvoyCheck(t, `note: the old Envoy admin \(v.*`+holders+".*reconnect --outdated --node ")
	before := c.listOldEnvoys(t)[0]
	c.restartRegistrarAbruptly(t)
	wait.Until(t, "the same drain", func() bool {
		return slices.ContainsFunc(c.listOldEnvoys(t), func(e oldEnvoy) bool { return e.Since.Equal(before.Since) })
	})
	// The socket's time is the beginning of the drain.
	lastWeek := time.Now().AddDate(0, 0, -8)
	must(t, os.Chtimes(before.Admin, lastWeek, lastWeek))
	c.restartRegistrarAbruptly(t)
	c.awaitOldEnvoyCheck(t, "warning: an old Envoy has had no security fix for 8 days: admin .*"+holders)

	awaitRegistrarOutput(t, c.node, "reconnect -A", 0, "^reset 0 plaintext")
	awaitRegistrarOutput(t, c.node, "reconnect -A --outdated --dry-run", 0, "shop/a-client - old Envoy admin 6 ", "would reset 16 outdated")
	ofClient.wantOpen(t)
	awaitRegistrarOutput(t, c.node, "reconnect --outdated -n shop a-client", 0, "reset 6 outdated connections after inspecting 1 pod")
	ofClient.wantReset(t)
	ofOther.wantOpen(t)
	awaitRegistrarOutput(t, c.node, "reconnect --outdated -n shop b-server", 0, "reset 3 outdated")
	ofOther.wantReset(t)
	must(t, <-exited)
	current.wantOpen(t)

	c.LabelNamespace(t, shop, annotation.KeyServices, "")
	awaitRegistrarOutput(t, c.node, "reconnect -A --outdated --dry-run", 0, "shop/a-client - Envoy, after leaving the mesh 5 ", "shop/a-server - Envoy, after leaving the mesh 3 ")
	awaitRegistrarOutput(t, c.node, "reconnect -A", 0, "^reset 0 plaintext")
	current.wantOpen(t)
	direct := namedPairs{"a direct connection": s.connect(t, byPodIP)}
	awaitRegistrarOutput(t, c.node, "reconnect -A --outdated", 0, "shop/a-client - Envoy, after leaving the mesh 5 ")
	current.wantReset(t)
	byName.wantOpen(t)
	must(t, c.node.Envoy.Stop(t.Context()))
	direct.wantOpen(t)
}

// A third old Envoy makes the oldest one reset its connections, one after the other. So does a deadline.
func TestOldEnvoysCloseGradually(t *testing.T) {
	c := startControlPlane(t)
	c.CreateNamespace(t, shop, annotation.KeyManaged, annotation.KeyServices)
	c.node = startNode(t, node.Options{RegistrarFlags: append(c.NodeFlags(t), "--sweep-interval=500ms", "--old-envoy-close-time=15s")})
	s := c.addOutdatedScene(t, "a")
	// Each of these has one socket that the registrar can pick.
	connectMany := func() namedPairs {
		pairs := namedPairs{}
		for i := range 4 {
			pairs["WebSocket "+strconv.Itoa(i)] = s.upgradeInPlaintext(t)
			pairs["raw TCP "+strconv.Itoa(i)] = s.plainTCP.Connect(t, s.client.Netns, s.plainTCPAddress)
		}
		return pairs
	}
	oldest := connectMany()
	maps.Copy(oldest, s.connectServices(t))
	exited := c.replaceEnvoy(t)
	second := s.connectServices(t)
	c.replaceEnvoy(t)
	c.awaitOldEnvoyCheck(t, "note: the next upgrade or replacement of the data plane would reset the connections of admin on ")
	oldest.wantOpen(t)

	third, socket := connectMany(), c.node.AdminPath(c.node.Envoy)
	_, err := c.node.SurgeEnvoy(t.Context())
	must(t, err)
	awaitDrain(t, socket, time.Time{})
	awaitRegistrarOutput(t, c.node, "status", 0, "its connections will be reset from .* because the node has more than two old Envoys")
	oldest.wantGradualResets(t)
	must(t, <-exited)
	second.wantOpen(t)
	third.wantOpen(t)

	// No command reports the third one's drain, so the registrar must recognize it by itself.
	c.restartRegistrarAbruptly(t)
	wait.Until(t, "both old Envoys", func() bool { return len(c.listOldEnvoys(t)) == 2 })
	awaitDrain(t, socket, time.Now().Add(8*time.Second))
	third.wantGradualResets(t)

	// An old Envoy accepts nothing, so it does not make the node ready.
	must(t, c.node.Envoy.Kill())
	awaitRegistrarOutput(t, c.node, "check", 2, "data plane FAILED: only old Envoys are connected")
	awaitRegistrarOutput(t, c.node, "reconnect -A --outdated", 2, "skipped the pods on .*only old Envoys")
	must(t, errors.Join(c.node.StartEnvoy(t.Context()), c.node.WaitReady(t.Context())))
	second.wantOpen(t)
}

// wantGradualResets is like wantReset, and also fails unless a connection still works after another has been reset.
func (pairs namedPairs) wantGradualResets(t *testing.T) {
	t.Helper()
	ended := make(chan string, len(pairs))
	var reading sync.WaitGroup
	defer reading.Wait()
	for name, p := range pairs {
		reading.Go(func() {
			if got := streamtest.Read(p.Client); got.End != streamtest.Reset {
				t.Errorf("%s: the client got %v, want a reset", name, got)
			}
			ended <- name
		})
	}
	<-ended
	time.Sleep(50 * time.Millisecond) // a round that resets them all would be over
	for _, p := range pairs {
		_, _ = p.Client.Write([]byte{0}) // what arrives is counted below
	}
	survivors := 0
	for name, p := range pairs {
		got := streamtest.Read(p.Server)
		if survivors += got.Bytes; got.End != streamtest.Reset {
			t.Errorf("%s: the server got %v, want a reset", name, got)
		}
	}
	if survivors == 0 {
		t.Error("all connections were reset together")
	}
}

// awaitDrain sends the request of `registrar envoy drain` until the drain has begun. The deadline may be zero.
func awaitDrain(t *testing.T, socket string, deadline time.Time) {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", "/run/portolan/admin.sock")
	}}}
	query := url.Values{"admin": {socket}}
	if !deadline.IsZero() {
		query.Set("deadline", deadline.Format(time.RFC3339))
	}
	wait.For(t, func() string {
		response, err := client.Get("http://registrar/envoy/drain?" + query.Encode())
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		if body, _ := io.ReadAll(response.Body); !strings.Contains(string(body), "supervised") {
			return string(body)
		}
		return ""
	})
}
