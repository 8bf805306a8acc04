package spiretest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// commandTimeout limits startup and each command; a passing test never reaches it.
const commandTimeout = time.Minute

const serverPort = 8081

// processes implements SPIRE with a real spire-server and spire-agent, on their own loopback address and Unix sockets.
type processes struct {
	delegateEntry string
	dir           string
	trustDomain   string
	serverProgram string
	agentProgram  string
	server, agent *programtest.Program
}

// startProcesses prints the last lines of the logs if the test fails.
func startProcesses(tb testing.TB, dir, trustDomain string) *processes {
	tb.Helper()
	s := &processes{
		dir: dir, trustDomain: trustDomain,
		serverProgram: programtest.Binary(tb, "SPIRE_SERVER", "spire-server"),
		agentProgram:  programtest.Binary(tb, "SPIRE_AGENT", "spire-agent"),
	}
	tb.Cleanup(func() { // runs after the cleanups that kill the processes
		for _, log := range []string{"server.log", "agent.log"} {
			if tb.Failed() {
				tb.Logf("the end of %s:\n%s", log, programtest.Tail(s.filePath(log), 40))
			}
		}
	})
	addr := programtest.FreeAddress(tb, serverPort)
	s.startServer(tb, addr)
	out := s.runServerCommand(tb, "token", "generate", "-output", "json", "-spiffeID", s.nodeID())
	var token struct {
		Value string `json:"value"`
	}
	if err := json.Unmarshal(out, &token); err != nil {
		tb.Fatalf("join token: %v in %s", err, out)
	}
	delegate := "spiffe://" + trustDomain + "/delegate"
	s.writeFile(tb, "agent.conf", fmt.Sprintf(`
agent {
  trust_domain = %q
  data_dir = %q
  log_level = "DEBUG"
  server_address = %q
  server_port = %d
  insecure_bootstrap = true
  join_token = %q
  socket_path = %q
  admin_socket_path = %q
  authorized_delegates = [%q]
  experimental { sync_interval = "1s" }
}
plugins {
  KeyManager "disk" { plugin_data { directory = %q } }
  NodeAttestor "join_token" { plugin_data {} }
  WorkloadAttestor "unix" { plugin_data {} }
}
`, trustDomain, s.filePath("agent"), addr, serverPort, token.Value, s.filePath("workload/api.sock"), s.AdminSocket(), delegate, s.filePath("agent")))
	s.delegateEntry = s.Register(tb, Entry{ID: delegate, Selectors: []string{"unix:uid:" + strconv.Itoa(os.Geteuid())}})
	s.StartAgent(tb)
	return s
}

func (s *processes) AdminSocket() string { return s.filePath("private/admin.sock") }

// nodeID returns the alias of the agent's node, to which the entries belong.
func (s *processes) nodeID() string { return "spiffe://" + s.trustDomain + "/node" }

func (s *processes) filePath(name string) string { return filepath.Join(s.dir, name) }

func (s *processes) writeFile(tb testing.TB, name, content string) {
	tb.Helper()
	if err := os.WriteFile(s.filePath(name), []byte(content), 0o600); err != nil {
		tb.Fatal(err)
	}
}

func (s *processes) startServer(tb testing.TB, addr netip.Addr) {
	tb.Helper()
	s.writeFile(tb, "server.conf", fmt.Sprintf(`
server {
  trust_domain = %q
  data_dir = %q
  log_level = "INFO"
  bind_address = %q
  bind_port = %d
  socket_path = %q
}
plugins {
  DataStore "sql" { plugin_data { database_type = "sqlite3" connection_string = %q } }
  KeyManager "memory" { plugin_data {} }
  NodeAttestor "join_token" { plugin_data {} }
}
`, s.trustDomain, s.filePath("server"), addr, serverPort, s.serverSocket(), s.filePath("server.sqlite3")))
	s.server = programtest.Start(tb, s.filePath("server.log"), s.serverProgram, "run", "-config", s.filePath("server.conf"))
	s.awaitCommand(tb, s.server, s.serverProgram, "healthcheck", "-socketPath", s.serverSocket())
}

func (s *processes) serverSocket() string { return s.filePath("server.sock") }

func (s *processes) StartAgent(tb testing.TB) {
	tb.Helper()
	s.agent = programtest.Start(tb, s.filePath("agent.log"), s.agentProgram, "run", "-config", s.filePath("agent.conf"))
	// A healthy agent may not have received the delegate's entry yet.
	s.awaitCommand(tb, s.agent, s.agentProgram, "api", "fetch", "x509", "-socketPath", s.filePath("workload/api.sock"))
}

func (s *processes) StopAgent(tb testing.TB) {
	tb.Helper()
	s.agent.Kill(tb)
}

// awaitCommand repeats a command until it succeeds. It fails the test if p exits.
func (s *processes) awaitCommand(tb testing.TB, p *programtest.Program, name string, args ...string) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), commandTimeout)
	defer cancel()
	wait.Within(tb, commandTimeout, func() string {
		out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
		if err == nil {
			return ""
		}
		select {
		case <-p.Ended():
			tb.Fatalf("%s exited: %v", name, p.Err())
		default:
		}
		return fmt.Sprintf("%s has not started: %s", name, out)
	})
}

// runServerCommand runs a command of the spire-server program and returns its output.
func (s *processes) runServerCommand(tb testing.TB, args ...string) []byte {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, s.serverProgram, append(args, "-socketPath", s.serverSocket())...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		tb.Fatalf("spire-server %v: %v: %s%s", args, err, out, stderr.String())
	}
	return out
}

func (s *processes) Register(tb testing.TB, e Entry) string {
	tb.Helper()
	args := []string{"entry", "create", "-output", "json", "-parentID", s.nodeID(), "-spiffeID", e.ID}
	for _, sel := range e.Selectors {
		args = append(args, "-selector", sel)
	}
	if e.Lifetime != 0 {
		args = append(args, "-x509SVIDTTL", strconv.Itoa(int(e.Lifetime/time.Second)))
	}
	out := s.runServerCommand(tb, args...)
	var created struct {
		Results []struct {
			Entry struct {
				ID string `json:"id"`
			} `json:"entry"`
		} `json:"results"`
	}
	if err := json.Unmarshal(out, &created); err != nil || len(created.Results) != 1 || created.Results[0].Entry.ID == "" {
		tb.Fatalf("entry of %s is not created (%v): %s", e.ID, err, out)
	}
	return created.Results[0].Entry.ID
}

func (s *processes) Unregister(tb testing.TB, entryID string) {
	tb.Helper()
	s.runServerCommand(tb, "entry", "delete", "-entryID", entryID)
}

func (s *processes) PrepareRoot(tb testing.TB) {
	tb.Helper()
	s.runServerCommand(tb, "localauthority", "x509", "prepare")
}

func (s *processes) UnregisterDelegate(tb testing.TB) {
	tb.Helper()
	s.Unregister(tb, s.delegateEntry)
}

func (s *processes) CountStreams(tb testing.TB, value string) int {
	tb.Helper()
	log, err := os.ReadFile(s.filePath("agent.log"))
	if err != nil {
		tb.Fatal(err)
	}
	n := 0
	for line := range strings.Lines(string(log)) {
		if strings.Contains(line, "Subscribing to cache changes") && strings.Contains(line, value+`\"`) {
			n++
		}
	}
	return n
}
