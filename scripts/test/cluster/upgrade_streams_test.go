package cluster

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/nsdial"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// streamApp has clients on node1, and their servers on node2. The test itself runs the clients other than psql, and the server
// of uploads, in the pods' network namespaces.
type streamApp struct {
	*cluster
	namespace string
	tools     *corev1.Pod
	// netns is the path of the client's network namespace, and ip is the ClusterIP of its server.
	netns, ip string
}

func startStreamApp(t *testing.T, namespace string) *streamApp {
	t.Helper()
	a := &streamApp{cluster: newScenario(t, namespace), namespace: namespace}
	a.kubectl(t, "label", "namespace", namespace, "aether.io/services=true")
	a.apply(t, namespace, renderDatabase(a.lab.Root)+
		renderService("far", "far", "ports: [{name: http, port: 8080}, {name: http-upload, port: 8081}, {name: grpc, port: 9090}]")+
		renderPod("far", "far", "node2", renderContainer("http:8080 h2:9090", ""))+
		renderPod("near", "near", "node1", renderContainer("http:8080", "")))
	a.awaitPods(t, namespace, "app in (far, database)", 2)
	near := &a.awaitPods(t, namespace, "app=near", 1)[0]
	a.tools = &a.awaitPods(t, namespace, "app=tools", 1)[0]
	a.netns = a.findNetns(t, 1, "near")
	a.ip = a.kubectl(t, "-n", namespace, "get", "service", "far", "-o", "jsonpath={.spec.clusterIP}")
	serveChecksums(t, a.findNetns(t, 2, "far"))
	wait.Within(t, waitTimeout, func() string {
		if out, err := a.podCommand(t.Context(), a.tools, "psql", "-wc", "SELECT 1", databaseURL).CombinedOutput(); err != nil {
			return fmt.Sprintf("psql: %v: %s", err, out)
		}
		return a.describeResponses(t.Context(), near, "http://far:8080/", mutualTLS, []string{"far:8080"})
	})
	return a
}

const databaseURL = "postgresql://postgres@database/postgres"

// listProcesses returns the directories in a node's /proc of the processes whose command lines contain text.
func (c *cluster) listProcesses(t *testing.T, node int, text string) (dirs []string) {
	t.Helper()
	pattern, err := c.lab.File(node, "/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	paths, _ := filepath.Glob(pattern) // the pattern is valid
	for _, path := range paths {
		if line, err := os.ReadFile(path); err == nil && strings.Contains(string(line), text) {
			dirs = append(dirs, filepath.Dir(path))
		}
	}
	return dirs
}

func (c *cluster) findProcess(t *testing.T, node int, text string) (dir string) {
	t.Helper()
	dirs := c.listProcesses(t, node, text)
	if len(dirs) != 1 {
		t.Fatalf("node%d runs %d processes with %q, want 1", node, len(dirs), text)
	}
	return dirs[0]
}

func (c *cluster) findNetns(t *testing.T, node int, pod string) string {
	t.Helper()
	return filepath.Join(c.findProcess(t, node, "\x00--name="+pod+"\x00"), "ns/net")
}

// serveChecksums responds to each request at port 8081 with the checksum of its body.
func serveChecksums(t *testing.T, netns string) {
	t.Helper()
	var listener net.Listener
	if err := ns.WithNetNSPath(netns, func(ns.NetNS) (err error) {
		var config net.ListenConfig
		config.SetMultipathTCP(false)
		listener, err = config.Listen(t.Context(), "tcp", ":8081")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	server := &http.Server{ReadHeaderTimeout: waitTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		sum := sha256.New()
		_, err := io.Copy(sum, r.Body)
		fmt.Fprintf(w, "%x %v", sum.Sum(nil), err)
	})}
	go func() { _ = server.Serve(listener) }() // the upload reports a failure
	t.Cleanup(func() { _ = server.Close() })
}

// stream is a long-lived connection.
type stream struct {
	name string
	// exchange uses the connection once, and finish completes and closes it.
	exchange, finish func() error
}

// hold uses the stream steadily. The returned function finishes it, and fails the test if it has ever failed.
func (s stream) hold(t *testing.T) (finish func()) {
	t.Helper()
	if err := s.exchange(); err != nil {
		t.Fatalf("%s: %v", s.name, err)
	}
	holding, stop := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() {
		for pace := time.Tick(250 * time.Millisecond); ; <-pace {
			isLast := holding.Err() != nil
			if err := s.exchange(); err != nil {
				result <- fmt.Errorf("at %s: %w", time.Now().Format(time.TimeOnly), err)
				return
			}
			if isLast {
				result <- s.finish()
				return
			}
		}
	}()
	return func() {
		t.Helper()
		stop()
		select {
		case err := <-result:
			if err != nil {
				t.Errorf("%s has failed: %v", s.name, err)
			}
		case <-time.After(waitTimeout):
			t.Errorf("%s hangs", s.name)
		}
	}
}

// holdAll holds one stream of each kind. The returned function finishes them.
func (a *streamApp) holdAll(t *testing.T) (finish func()) {
	t.Helper()
	var all []func()
	for _, s := range []stream{a.openTransaction(t), a.openWebSocket(t), a.openGRPC(t), a.openUpload(t)} {
		all = append(all, s.hold(t))
	}
	return func() {
		t.Helper()
		for _, finish := range all {
			finish()
		}
	}
}

func (a *streamApp) dial(t *testing.T, port string) net.Conn {
	t.Helper()
	conn, err := nsdial.Dial(t.Context(), a.netns, "tcp", net.JoinHostPort(a.ip, port))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// exchangeLine sends a line, and expects a line back.
func exchangeLine(w io.Writer, r *bufio.Reader, send, want string) error {
	if _, err := io.WriteString(w, send+"\n"); err != nil {
		return err
	}
	if got, err := r.ReadString('\n'); got != want+"\n" {
		return errors.Join(fmt.Errorf("got %q, want %q", got, want), err)
	}
	return nil
}

// openTransaction inserts rows into a temporary table, which no other session could see, and commits them at the end.
func (a *streamApp) openTransaction(t *testing.T) stream {
	t.Helper()
	psql := a.podCommand(t.Context(), a.tools, "psql", "-wqAt", "-v", "ON_ERROR_STOP=1", databaseURL)
	in, errIn := psql.StdinPipe()
	out, errOut := psql.StdoutPipe()
	psql.Stderr = psql.Stdout
	if err := errors.Join(errIn, errOut, psql.Start()); err != nil {
		t.Fatal(err)
	}
	lines, rows := bufio.NewReader(out), 0
	count := func(statements string) error {
		return exchangeLine(in, lines, statements+" SELECT count(*) FROM held;", fmt.Sprint(rows))
	}
	if err := count("BEGIN; CREATE TEMPORARY TABLE held ();"); err != nil {
		t.Fatal(err)
	}
	return stream{"a PostgreSQL transaction", func() error {
		rows++
		return count("INSERT INTO held DEFAULT VALUES;")
	}, func() error { return errors.Join(count("COMMIT;"), in.Close(), psql.Wait()) }}
}

func (a *streamApp) openWebSocket(t *testing.T) stream {
	t.Helper()
	conn := a.dial(t, "8080")
	fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: far\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"+
		"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")
	lines := bufio.NewReader(conn)
	response, err := http.ReadResponse(lines, nil) //nolint:bodyclose // it has no body
	if err != nil || response.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("upgrade to a WebSocket: %+v, %v", response, err)
	}
	return stream{"a WebSocket", func() error { return exchangeLine(conn, lines, "ping", "ping") }, conn.Close}
}

func (a *streamApp) openGRPC(t *testing.T) stream {
	t.Helper()
	conn := a.dial(t, "9090")
	client, err := grpc.NewClient("passthrough:///far:9090", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return conn, nil }))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	call, err := testpb.NewTestServiceClient(client).FullDuplexCall(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return stream{"a gRPC stream", func() error {
		errSend := call.Send(&testpb.StreamingOutputCallRequest{})
		_, err := call.Recv()
		return errors.Join(errSend, err)
	}, func() error {
		errClose := call.CloseSend()
		if _, err := call.Recv(); !errors.Is(err, io.EOF) {
			return errors.Join(errors.New("it does not end with the status OK"), errClose, err)
		}
		return client.Close()
	}}
}

func (a *streamApp) openUpload(t *testing.T) stream {
	t.Helper()
	conn, sum := a.dial(t, "8081"), sha256.New()
	fmt.Fprint(conn, "PUT / HTTP/1.1\r\nHost: far\r\nTransfer-Encoding: chunked\r\n\r\n")
	return stream{"an upload", func() error {
		chunk := strings.Repeat(rand.Text(), 1000)
		sum.Write([]byte(chunk))
		_, err := fmt.Fprintf(conn, "%x\r\n%s\r\n", len(chunk), chunk)
		return err
	}, func() error {
		fmt.Fprint(conn, "0\r\n\r\n")
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		got, err := io.ReadAll(response.Body)
		if want := fmt.Sprintf("%x <nil>", sum.Sum(nil)); string(got) != want {
			return errors.Join(fmt.Errorf("the response is %s %q, want %q", response.Status, got, want), err)
		}
		return conn.Close()
	}}
}
