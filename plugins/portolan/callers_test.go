package main

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/api/cni/v1/cnitest"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// caller is a connection from outside to a listener in the pod that stands for Envoy's
// inbound listener.
type caller struct {
	outside *nettest.Namespace
	conn    net.Conn
	got     chan error // the result of a read
}

const (
	inbound         = "10.0.0.2:15008"
	servicesInbound = "10.0.0.2:15009"
)

func startCaller(t *testing.T, pod *nettest.Namespace) *caller {
	t.Helper()
	outside := nettest.New(t)
	netnstest.Connect(t, "eth0",
		netnstest.End{In: pod.Namespace, Addrs: []string{"10.0.0.2/24"}},
		netnstest.End{In: outside.Namespace, Addrs: []string{"10.0.0.1/24"}})
	return callFrom(t, outside, pod, inbound)
}

// callFrom is like startCaller, but connects from a namespace that is linked to the pod, to a listener at address.
func callFrom(t *testing.T, outside, pod *nettest.Namespace, address string) *caller {
	t.Helper()
	c := &caller{outside: outside, got: make(chan error, 1)}
	listener := pod.Listen(t, net.ListenConfig{}, "tcp4", address)
	conn, err := outside.Dial(t, nettest.Dialer{}, "tcp4", address)
	if err != nil {
		t.Fatal(err)
	}
	c.conn = conn
	server, err := wait.Accept(listener)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	if err := conn.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	go func() {
		_, err := conn.Read(make([]byte, 1))
		c.got <- err
	}()
	return c
}

// Without a registrar, DEL resets the pod's callers before the pod loses its network, and
// refuses new ones. A namespace that is attached again accepts them.
func TestDelResetsCallers(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*node){
		"no registrar": func(n *node) { n.registrar.Stop(); n.shortenTimeout() },
		"a registrar that does not know the pod": func(n *node) {
			n.registrar.Set(cnitest.Behavior{Del: func(context.Context, *cniv1.DelRequest) (*cniv1.DelResponse, error) {
				return &cniv1.DelResponse{}, nil
			}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, meshEveryPod())
			pod, rt := n.mustAdd("c1", joins)
			c := startCaller(t, pod)
			callers := map[string]*caller{inbound: c, servicesInbound: callFrom(t, c.outside, pod, servicesInbound)}
			prepare(n)
			if err := n.del(rt); err != nil {
				t.Fatal(err)
			}
			for address, c := range callers {
				if err := <-c.got; !errors.Is(err, syscall.ECONNRESET) {
					t.Errorf("the caller of %s got %v, want a reset", address, err)
				}
				if _, err := c.outside.Dial(t, nettest.Dialer{}, "tcp4", address); !errors.Is(err, syscall.ECONNREFUSED) {
					t.Errorf("a new caller of %s got %v, want to be refused", address, err)
				}
			}
			if name == "no registrar" {
				n.wantFiles(n.netnsDir, "c1-eth0")
				n.takeTime()
				n.registrar = cnitest.StartAt(t, n.socket, meshEveryPod())
			} else {
				n.releasePin("c1")
				n.wantFiles(n.netnsDir)
				n.registrar.Set(meshEveryPod())
			}
			if _, err := n.add(rt); err != nil {
				t.Fatal(err)
			}
			if _, err := c.outside.Dial(t, nettest.Dialer{}, "tcp4", inbound); err != nil {
				t.Errorf("attached again, a new caller got %v", err)
			}
		})
	}
}

// The interfaces of a pod have one network namespace: without a registrar its capture stays until the
// last interface is deleted, and a failed ADD of another one leaves it. Each DEL resets the callers at the
// addresses of the deleted interface.
func TestDelOfOneInterface(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	pod, first := n.mustAdd("c1", joins)
	c := startCaller(t, pod)
	second := *first
	second.IfName = "net1"
	n.result = strings.ReplaceAll(n.result, "10.0.0.2", "10.1.0.5")
	c.outside.Route(t, "eth0", "10.0.0.2")
	ofSecond := callFrom(t, c.outside, pod, "10.1.0.5:15008")
	serves := func(when string, want bool) {
		t.Helper()
		conn, err := c.outside.Dial(t, nettest.Dialer{}, "tcp4", inbound)
		if err == nil {
			_ = conn.Close()
		}
		if captured := pod.HasTable(t, "inet portolan"); captured != want || (err == nil) != want {
			t.Errorf("%s: captured %v, a new caller got %v", when, captured, err)
		}
	}
	n.registrar.Set(cnitest.Behavior{Add: func(_ context.Context, _ *cniv1.AddRequest, send func(*cniv1.AddResponse) error) error {
		return errors.Join(send(meshedResponse()), status.Error(codes.Unavailable, "not proven"))
	}})
	if _, err := n.add(&second); err == nil {
		t.Error("ADD succeeded without a proof")
	}
	serves("after a failed ADD", true)
	n.registrar.Set(meshEveryPod())
	if _, err := n.add(&second); err != nil {
		t.Fatal(err)
	}
	n.registrar.Stop()
	n.shortenTimeout()
	if err := n.del(&second); err != nil {
		t.Fatal(err)
	}
	if err := <-ofSecond.got; !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the caller of the second interface got %v, want a reset", err)
	}
	serves("after the DEL of the second interface", true)
	select {
	case err := <-c.got:
		t.Fatalf("at the DEL of the second interface the caller of the first got %v", err)
	default:
	}
	if err := n.del(first); err != nil {
		t.Fatal(err)
	}
	if err := <-c.got; !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the caller of the first interface got %v, want a reset", err)
	}
	serves("after the DEL of both", false)
}

// DEL waits for a registrar that is being replaced while the pod has callers: only the
// registrar can make them leave after their last response. It also waits if the first
// registrar exited during the call.
func TestDelWaitsForRegistrar(t *testing.T) {
	called := make(chan struct{})
	b := meshEveryPod()
	b.Del = func(ctx context.Context, _ *cniv1.DelRequest) (*cniv1.DelResponse, error) {
		close(called)
		<-ctx.Done()
		return nil, ctx.Err()
	}
	n := newNode(t, b)
	pod, rt := n.mustAdd("c1", joins)
	c := startCaller(t, pod)
	done := make(chan error, 1)
	go func() { done <- n.del(rt) }()
	<-called
	n.registrar.Stop()
	if _, err := os.Stat(n.socket); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("the socket of the former registrar: %v", err)
	}
	back := cnitest.StartAt(t, n.socket, cnitest.Behavior{Del: func(context.Context, *cniv1.DelRequest) (*cniv1.DelResponse, error) {
		select {
		case err := <-c.got:
			t.Errorf("the caller got %v before the registrar was there", err)
		default:
		}
		return &cniv1.DelResponse{CaptureRemoved: true}, nil
	}})
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if got := len(cnitest.RequestsOf[*cniv1.DelRequest](back)); got != 1 {
		t.Errorf("the new registrar received %d DELs, want 1", got)
	}
	n.wantFiles(n.spoolDir)
	n.releasePin("c1")
	n.wantNothing()
	select {
	case err := <-c.got:
		t.Errorf("the plugin ended a connection that the registrar should end: %v", err)
	default:
	}
}

// A pod that joined while it ran has no pin. DEL finds its callers through the runtime's
// path, but only while the pod's addresses are there.
func TestDelResetsCallersOfAdopted(t *testing.T) {
	t.Parallel()
	for name, result := range map[string]string{
		"its own":       `{"cniVersion":"1.1.0","ips":[{"address":"10.0.0.2/24"}]}`,
		"another pod's": `{"cniVersion":"1.1.0","ips":[{"address":"10.0.0.9/24"}]}`,
	} {
		t.Run(name, func(t *testing.T) {
			n := newNodeWithout(t)
			n.shortenTimeout()
			pod := newPod(t)
			c := startCaller(t, pod)
			if _, code := n.runPlugin(commandEnv("DEL", "c1", pod.Path), n.buildStdin(map[string]any{"prevResult": json.RawMessage(result)})); code != 0 {
				t.Fatalf("exit code %d", code)
			}
			if name == "its own" {
				if err := <-c.got; !errors.Is(err, syscall.ECONNRESET) {
					t.Errorf("the caller got %v, want a reset", err)
				}
				return
			}
			if _, err := c.outside.Dial(t, nettest.Dialer{}, "tcp4", inbound); err != nil {
				t.Errorf("a new caller of another pod got %v", err)
			}
			select {
			case err := <-c.got:
				t.Errorf("the caller of another pod got %v", err)
			default:
			}
		})
	}
}
