package federation

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// ledger is the name of a second service of the owner.
const ledger = "ledger.shop.mesh-a.example"

// Each port of a service has its own ingress addresses and hostname, and can be withdrawn independently. The
// subtests depend on each other.
func TestInstances(t *testing.T) {
	p := startPair(t, 1, "--service-retention", retention.String())
	ctx := t.Context()
	addPod(t, p.Owner, newServerSpec("ledger-1", "ledger"))
	for _, port := range []uint16{8080, 9090, 5432} {
		if err := p.Owner.WaitHealthy(ctx, "shop/ledger", port, 1); err != nil {
			t.Fatal(err)
		}
	}
	export := func(ledger ...federationv1alpha1.Export) {
		t.Helper()
		if err := p.Export(ctx, append(ledger, federationv1alpha1.Export{Service: "payments.shop"})...); err != nil {
			t.Fatal(err)
		}
	}
	others := federationv1alpha1.Export{Service: "ledger.shop", Ports: []uint16{8080, 5432}}
	finishWatch := p.watchNames(t, ledger, "p8080."+ledger)
	export(others, federationv1alpha1.Export{Service: "ledger.shop", Ports: []uint16{9090}, Ingress: []string{meshes.OtherIngress}})
	if err := meshes.WaitImported(ctx, p.client.Client, ledger); err != nil {
		t.Fatal(err)
	}

	t.Run("one ingress of two", func(t *testing.T) {
		if got := p.findCalledIngresses(t, ledger, 9090, "http://"+ledger+":9090/"); !slices.Equal(got, []string{meshes.FirstOtherAddress}) {
			t.Errorf("port 9090 is called at %q, want only %s", got, meshes.FirstOtherAddress)
		}
		if got := p.findCalledIngresses(t, ledger, 8080, "http://"+ledger+":8080/"); !slices.Equal(got, []string{meshes.FirstAddress, meshes.FirstOtherAddress}) {
			t.Errorf("port 8080 is called at %q, want both addresses", got)
		}
	})
	t.Run("a port is withdrawn", func(t *testing.T) {
		stream, err := p.openStream(t, ledger+":5432")
		if err != nil {
			t.Fatal(err)
		}
		stream.echo(t, "before")
		requests := load.Get(t, p.client, "-c", "4", "-rate", "50", "http://"+ledger+":8080/")
		export(others)
		p.awaitResponse(t, "503", "http://"+ledger+":9090/")
		p.awaitNXDomain(t, "p9090."+ledger)
		stream.echo(t, "after")
		requests.Stop(t, fromService("ledger", 8080))
	})
	t.Run("names come and go together", func(t *testing.T) {
		export()
		p.awaitNXDomain(t, ledger)
		seen := finishWatch()
		if len(seen) != 2 || seen["both"] == 0 || seen["none"] == 0 {
			t.Errorf("the name of the service and that of its port were there so often: %v", seen)
		}
	})
	export(federationv1alpha1.Export{Service: "ledger.shop"})
	t.Run("selector without a match, and two instances with one port", func(t *testing.T) { p.checkOddInstances(t) })
}

// checkOddInstances gives the consumer a list in which instance p9090 selects a nonexistent ingress, and instance
// p5432 has the same port number as another instance.
func (p testPair) checkOddInstances(t *testing.T) {
	t.Helper()
	ctx := t.Context()
	var services []*hamlettypes.FederatedService
	wait.Within(t, waitTimeout, func() string {
		text, err := p.Owner.Registrar(ctx, "federation", "offer", "mesh-b")
		if err == nil {
			services, err = hamlettypes.ParseServices([]byte(text))
		}
		services = slices.DeleteFunc(services, func(s *hamlettypes.FederatedService) bool { return s.GetFqdn() != ledger })
		if len(services) != 1 {
			return fmt.Sprintf("%s is not offered: %s, %v", ledger, text, err)
		}
		return ""
	})
	for _, i := range services[0].GetInstances() {
		switch i.GetId() {
		case "p9090":
			i.EndpointSelector = []string{"nowhere"}
		case "p5432":
			i.Metadata[hamlettypes.MetadataPort] = "8080"
		}
	}
	text, err := hamlettypes.FormatServices(services)
	if err != nil {
		t.Fatal(err)
	}
	peer, err := p.Owner.Peer(ctx)
	if err != nil {
		t.Fatal(err)
	}
	peer.Addresses, peer.Services = []string{meshes.FirstAddress, meshes.FirstOtherAddress}, string(text)
	if err := p.Consumer.Federate(federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{peer}}); err != nil {
		t.Fatal(err)
	}
	wait.Within(t, waitTimeout, func() string {
		status, err := p.Consumer.Registrar(ctx, "status")
		if err != nil {
			return err.Error()
		}
		status = strings.Join(strings.Fields(status), " ") // without its line breaks
		for _, want := range []string{
			`instance p9090 selects ["nowhere"], which no endpoint has: all endpoints lead to it`,
			"instance p5432 is at port 54409; port 8080 leads to instance p8080",
		} {
			if !strings.Contains(status, want) {
				return fmt.Sprintf("the status lacks %q:\n%s", want, status)
			}
		}
		return ""
	})
	p.awaitResponse(t, "200 ledger-1:8080", "http://"+ledger+":8080/")
	if got := p.findCalledIngresses(t, ledger, 9090, "http://"+ledger+":9090/"); !slices.Equal(got, []string{meshes.FirstAddress, meshes.FirstOtherAddress}) {
		t.Errorf("the instance whose selector matches nothing is called at %q, want both addresses", got)
	}
	wait.Within(t, waitTimeout, func() string {
		stream, err := p.openStream(t, "p5432."+ledger+":8080")
		if err != nil {
			return err.Error()
		}
		stream.echo(t, "called by its own name")
		return ""
	})
}

// awaitNXDomain waits until a hostname no longer resolves.
func (p testPair) awaitNXDomain(t *testing.T, name string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		got, err := p.client.Lookup(t.Context(), name)
		if err != nil || got.Rcode != "NXDOMAIN" {
			return fmt.Sprintf("%+v, %v", got, err)
		}
		return ""
	})
}

// awaitResponse waits until a request from the client pod gets the expected response.
func (p testPair) awaitResponse(t *testing.T, want, url string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		got, err := p.client.Curl(t.Context(), "--max-time", "2", url)
		if err != nil || got.String() != want {
			return fmt.Sprintf("%s: %v, %v; want %s", url, got, err, want)
		}
		return ""
	})
}

// findCalledIngresses sends requests to a port, and returns the ingress addresses to which the consumer opened new
// connections.
func (p testPair) findCalledIngresses(t *testing.T, name string, port int, url string) []string {
	t.Helper()
	ingress := netip.MustParseAddrPort(meshes.Ingress).Port()
	before, err := p.Owner.Accepted(ingress)
	if err != nil {
		t.Fatal(err)
	}
	service, _, _ := strings.Cut(name, ".")
	load.Get(t, p.client, "-c", "8", "-n", "200", url).Stop(t, fromService(service, port))
	after, err := p.Owner.Accepted(ingress)
	if err != nil {
		t.Fatal(err)
	}
	called := map[string]bool{}
	for _, c := range after {
		if !slices.ContainsFunc(before, func(o meshes.Connection) bool { return o.Remote == c.Remote }) {
			called[c.Local.Addr().String()] = true
		}
	}
	return slices.Sorted(maps.Keys(called))
}

// stream is a connection to a TCP server of podserver.
type stream struct {
	net.Conn
	read *bufio.Reader
}

// openStream connects from the client pod to port 5432 of the ledger, and reads the banner.
func (p testPair) openStream(t *testing.T, address string) (stream, error) {
	t.Helper()
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return stream{}, err
	}
	found, err := p.client.Lookup(t.Context(), host)
	if err != nil {
		return stream{}, err
	}
	if len(found.Addresses) == 0 {
		return stream{}, fmt.Errorf("%s has no address: %s", host, found.Rcode)
	}
	conn, err := p.client.Dial(t.Context(), "tcp", net.JoinHostPort(found.Addresses[0], port))
	if err != nil {
		return stream{}, err
	}
	t.Cleanup(func() { _ = conn.Close() })
	s := stream{Conn: conn, read: bufio.NewReader(conn)}
	err = conn.SetDeadline(time.Now().Add(responseTimeout))
	banner, readErr := s.read.ReadString('\n')
	if err == nil && readErr == nil && banner != "hello from ledger-1 port 5432\n" {
		err = fmt.Errorf("%s answers %q", address, banner)
	}
	return s, errors.Join(err, readErr)
}

// echo sends a line and reads it back.
func (s stream) echo(t *testing.T, line string) {
	t.Helper()
	err := s.SetDeadline(time.Now().Add(responseTimeout))
	_, writeErr := io.WriteString(s, line+"\n")
	got, readErr := s.read.ReadString('\n')
	if err := errors.Join(err, writeErr, readErr); err != nil || got != line+"\n" {
		t.Fatalf("the stream returned %q, %v; want %q", got, err, line)
	}
}

// watchNames resolves two hostnames repeatedly until finish is called. That function returns how often both,
// neither, or only one of them existed.
func (p testPair) watchNames(t *testing.T, parent, instance string) (finish func() map[string]int) {
	t.Helper()
	conn, err := p.client.Dial(t.Context(), "udp", net.JoinHostPort(node.ResolverIP, "53"))
	if err != nil {
		t.Fatal(err)
	}
	exists := func(name string) (bool, error) {
		var query dns.Msg
		query.SetQuestion(dns.Fqdn(name), dns.TypeA)
		reply, _, err := (&dns.Client{Timeout: responseTimeout}).ExchangeWithConn(&query, &dns.Conn{Conn: conn})
		return err == nil && len(reply.Answer) > 0, err
	}
	ctx, stop := context.WithCancel(t.Context())
	seen := map[string]int{}
	done := make(chan error, 1)
	go func() {
		defer conn.Close()
		pause := time.NewTicker(time.Millisecond)
		defer pause.Stop()
		for ; ctx.Err() == nil; <-pause.C {
			before, err1 := exists(parent)
			got, err2 := exists(instance)
			after, err3 := exists(parent)
			if err := errors.Join(err1, err2, err3); err != nil {
				done <- err
				return
			}
			switch {
			case before != after: // the parent name changed between the queries
			case got != before:
				seen["one"]++
			case got:
				seen["both"]++
			default:
				seen["none"]++
			}
		}
		done <- nil
	}()
	return func() map[string]int {
		t.Helper()
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
		return seen
	}
}
