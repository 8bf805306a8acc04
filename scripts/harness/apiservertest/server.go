// Package apiservertest runs a real Kubernetes API server and etcd for a test, on a dedicated loopback address,
// with RBAC, the Node authorizer and ValidatingAdmissionPolicy enabled as in a cluster. No controllers run, so a
// test that needs default ServiceAccounts, garbage collection or namespace cleanup must do that itself. Only tests
// and benchmarks import it.
//
//	server := apiservertest.Start(t)
//	admin := kubernetes.NewForConfigOrDie(server.Admin())
//	node1 := server.PodAccount(t, "portolan-system", "registrar", "node1")
//	server.Stop(t)    // the API is unavailable
//	server.Restart(t) // and available again, with all its objects
//
// Both processes exit with the test, even if the test is killed. Tests that leave the server running can share it:
// see Shared.
package apiservertest

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// startTimeout limits startup; a passing test never reaches it. On a busy machine the API server can still be
// registering its APIs after a minute. If the server exits, the test fails immediately.
const startTimeout = 5 * time.Minute

// Server is an API server and its etcd. Only one goroutine may call Stop, Restart, Pause and
// Resume; the other methods are safe for concurrent use.
type Server struct {
	dir    string // credentials and logs
	addr   netip.Addr
	caPEM  []byte
	token  string // of the administrator
	flags  []string
	binary string
	shared bool         // whether it belongs to a Shared
	names  atomic.Int64 // the last suffix of UniqueName

	etcd *programtest.Program
	api  *programtest.Program
}

// Start starts etcd and the API server, and returns when the API server is ready. Both exit with the test. If the
// test fails, the last lines of their logs are printed. Flags are additional kube-apiserver flags, such as
// --feature-gates.
func Start(tb testing.TB, flags ...string) *Server {
	tb.Helper()
	s := &Server{dir: tb.TempDir(), flags: flags}
	tb.Cleanup(func() {
		s.close()
		s.printLogsIfFailed(tb)
	})
	s.start(tb)
	return s
}

// start starts etcd and the API server. The caller must call close, even if start fails the test.
func (s *Server) start(tb testing.TB) {
	tb.Helper()
	s.token, s.binary = rand.Text(), programtest.Binary(tb, "HYPERKUBE", "hyperkube")
	s.addr = programtest.FreeAddress(tb, slices.Collect(maps.Values(listPorts()))...)
	s.writeCredentials(tb)
	s.startEtcd(tb)
	s.Restart(tb)
}

func (s *Server) close() {
	for _, p := range []*programtest.Program{s.api, s.etcd} {
		if p != nil {
			p.Close()
		}
	}
}

func (s *Server) printLogsIfFailed(tb testing.TB) {
	tb.Helper()
	if !tb.Failed() {
		return
	}
	for _, log := range []string{"etcd.log", "apiserver.log"} {
		tb.Logf("the end of %s:\n%s", log, programtest.Tail(s.filePath(log), 30))
	}
}

// launchProgram runs one program of hyperkube.
func (s *Server) launchProgram(tb testing.TB, log string, args ...string) *programtest.Program {
	tb.Helper()
	cmd := exec.Command(s.binary, args...) //nolint:noctx // killed by close
	// With the default, garbage collection takes a large share of the CPU time of a start.
	cmd.Env = append(os.Environ(), "GOGC=400")
	return programtest.Launch(tb, s.filePath(log), cmd)
}

// listPorts returns the fixed ports of all servers; each server has its own address.
func listPorts() map[string]uint16 { return map[string]uint16{"api": 6443, "etcd": 2379, "peer": 2380} }

// listenAddress returns a listener's address as HOST:PORT.
func (s *Server) listenAddress(listener string) string {
	return netip.AddrPortFrom(s.addr, listPorts()[listener]).String()
}

// EtcdURL returns the URL of etcd's client port, for loading more objects than the API server can create quickly.
func (s *Server) EtcdURL() string { return "http://" + s.listenAddress("etcd") }

// Pid returns the process ID of the API server, which must be running.
func (s *Server) Pid() int { return s.api.Pid() }

func (s *Server) filePath(name string) string { return filepath.Join(s.dir, name) }

func (s *Server) startEtcd(tb testing.TB) {
	tb.Helper()
	client, peer := s.EtcdURL(), "http://"+s.listenAddress("peer")
	s.etcd = s.launchProgram(tb, "etcd.log", "etcd",
		"--data-dir="+s.filePath("etcd"), "--unsafe-no-fsync",
		"--heartbeat-interval=20", "--election-timeout=100", // there is only one member; the default delays startup by a second
		"--listen-client-urls="+client, "--advertise-client-urls="+client,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=default="+peer)
}

// Restart stops the API server if it runs, starts it with the same etcd and address, and
// returns when it is ready.
func (s *Server) Restart(tb testing.TB) {
	tb.Helper()
	s.Stop(tb)
	s.api = s.launchProgram(tb, "apiserver.log", slices.Concat([]string{
		"kube-apiserver",
		"--etcd-servers=http://" + s.listenAddress("etcd"),
		"--bind-address=" + s.addr.String(), "--advertise-address=" + s.addr.String(), "--secure-port=" + fmt.Sprint(listPorts()["api"]),
		"--endpoint-reconciler-type=none", // the Service kubernetes cannot point to a loopback address
		"--tls-cert-file=" + s.filePath("server.crt"), "--tls-private-key-file=" + s.filePath("server.key"),
		"--token-auth-file=" + s.filePath("tokens.csv"),
		"--authorization-mode=Node,RBAC", "--enable-admission-plugins=NodeRestriction", "--allow-privileged",
		"--service-cluster-ip-range=10.202.0.0/24",
		"--service-account-issuer=https://kubernetes.default.svc.cluster.local",
		"--service-account-key-file=" + s.filePath("account.pub"), "--service-account-signing-key-file=" + s.filePath("account.key"),
	}, s.flags)...)
	s.awaitReady(tb)
}

// Stop kills the API server, if it runs: its connections are reset, and new ones refused.
func (s *Server) Stop(tb testing.TB) {
	tb.Helper()
	s.requireExclusive(tb)
	if s.api != nil {
		s.api.Kill(tb)
		s.api = nil
	}
}

// Pause makes the API server hang until Resume, Stop or Restart. Connections stay open and the kernel accepts new
// connections, but no request gets a response.
func (s *Server) Pause(tb testing.TB) {
	tb.Helper()
	s.requireExclusive(tb)
	s.api.Signal(tb, syscall.SIGSTOP)
}

// Resume continues a paused API server.
func (s *Server) Resume(tb testing.TB) { tb.Helper(); s.api.Signal(tb, syscall.SIGCONT) }

// awaitReady polls until the API server is ready; there is no event for it.
func (s *Server) awaitReady(tb testing.TB) {
	tb.Helper()
	client, err := rest.HTTPClientFor(s.Admin())
	if err != nil {
		tb.Fatal(err)
	}
	defer client.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(tb.Context(), startTimeout)
	defer cancel()
	wait.Within(tb, startTimeout, func() string {
		err := s.checkReady(ctx, client)
		if err == nil {
			return ""
		}
		select {
		case <-s.api.Ended():
			tb.Fatalf("the API server exited: %v", s.api.Err())
		case <-s.etcd.Ended():
			tb.Fatalf("etcd exited: %v", s.etcd.Err())
		default:
		}
		return "the API server is not ready: " + err.Error()
	})
}

func (s *Server) checkReady(ctx context.Context, client *http.Client) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.Admin().Host+"/readyz", nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("/readyz answers %s", strings.ToLower(resp.Status))
	}
	return nil
}
