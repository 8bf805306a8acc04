package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/miekg/dns"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// requestTimeout limits one request.
const requestTimeout = 5 * time.Second

// caller sends requests from this process inside a pod's network namespace, so that a request does not start a
// process.
type caller struct {
	netns  string
	client *http.Client
	// pod is the name of the only pod that may respond; empty means any.
	pod string
	// header is added to each request.
	header http.Header
}

// newCaller returns a caller in a pod's network namespace. Without keepAlive, each request resolves the hostname and
// opens a connection.
func newCaller(netns string, keepAlive bool) *caller {
	c := &caller{netns: netns}
	c.client = &http.Client{Timeout: requestTimeout, Transport: &http.Transport{DialContext: c.dial, DisableKeepAlives: !keepAlive}}
	return c
}

// dial resolves the hostname with the pod's resolver and connects, on one thread in the pod.
func (c *caller) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, fmt.Errorf("dial: %w", err)
	}
	return inNamespace(c.netns, func() (net.Conn, error) {
		ip, err := lookupHost(ctx, host)
		if err != nil {
			return nil, err
		}
		var d net.Dialer
		return d.DialContext(ctx, network, net.JoinHostPort(ip.String(), port))
	})
}

func lookupHost(ctx context.Context, name string) (netip.Addr, error) {
	if ip, err := netip.ParseAddr(name); err == nil {
		return ip, nil
	}
	var query dns.Msg
	query.SetQuestion(dns.Fqdn(name), dns.TypeA)
	var client dns.Client
	reply, _, err := client.ExchangeContext(ctx, &query, net.JoinHostPort(node.ResolverIP, "53"))
	if err != nil {
		return netip.Addr{}, fmt.Errorf("look %s up: %w", name, err)
	}
	for _, rr := range reply.Answer {
		if a, ok := rr.(*dns.A); ok {
			ip, _ := netip.AddrFromSlice(a.A)
			return ip.Unmap(), nil
		}
	}
	return netip.Addr{}, fmt.Errorf("look %s up: %s", name, dns.RcodeToString[reply.Rcode])
}

// get sends one request and returns the status and the time it took.
func (c *caller) get(ctx context.Context, url string) (int, time.Duration, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return 0, 0, fmt.Errorf("get: %w", err)
	}
	maps.Copy(req.Header, c.header)
	if c.pod != "" {
		req.Header.Set("X-Aether-Pod", c.pod)
	}
	begin := time.Now()
	resp, err := c.client.Do(req)
	if err != nil {
		return 0, 0, fmt.Errorf("get: %w", err)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	took := time.Since(begin)
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		return 0, 0, fmt.Errorf("get %s: %w", url, err)
	}
	return resp.StatusCode, took, nil
}

// getOK is like get, but returns an error unless the status is 200.
func (c *caller) getOK(ctx context.Context, url string) (time.Duration, error) {
	status, took, err := c.get(ctx, url)
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("%s: status %d", url, status)
	}
	return took, err
}

// serveInNamespace serves HTTP on this port, on all IPv4 addresses of a network namespace.
func serveInNamespace(ctx context.Context, netns string, port int) (*http.Server, error) {
	return serveHandler(ctx, netns, port, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "ok") })
}

// serveHandler is like serveInNamespace, with other responses.
func serveHandler(ctx context.Context, netns string, port int, handler http.HandlerFunc) (*http.Server, error) {
	listener, err := inNamespace(netns, func() (net.Listener, error) {
		var c net.ListenConfig
		return c.Listen(ctx, "tcp4", fmt.Sprintf(":%d", port))
	})
	if err != nil {
		return nil, err
	}
	server := &http.Server{ReadHeaderTimeout: requestTimeout, Handler: handler}
	go func() { _ = server.Serve(listener) }() // returns after Close
	return server, nil
}
