package controlplane

import (
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"sync"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

// Gate is a proxy between the node's registrar and the API server. It can make single watches lag, which stay open and silent, as
// they do at an API server whose cache has fallen behind.
type Gate struct {
	// Flag makes a registrar use the Gate. It overrides the kubeconfig of NodeFlags.
	Flag string

	mu sync.Mutex
	// held has a channel for each held resource, which is closed on its release.
	held map[string]chan struct{}
}

// StartGate starts a Gate that holds nothing.
func (c *ControlPlane) StartGate(tb testing.TB) *Gate {
	tb.Helper()
	config := c.Server.PodAccount(tb, meshNamespace, "portolan-registrar", sandbox.Hostname)
	target, err := url.Parse(config.Host)
	if err != nil {
		tb.Fatal(err)
	}
	g, proxy := &Gate{held: map[string]chan struct{}{}}, httputil.NewSingleHostReverseProxy(target)
	if proxy.Transport, err = rest.TransportFor(rest.AnonymousClientConfig(config)); err != nil {
		tb.Fatal(err)
	}
	proxy.ModifyResponse = func(resp *http.Response) error {
		if resp.Request.URL.Query().Has("watch") {
			resp.Body = heldBody{ReadCloser: resp.Body, gate: g, request: resp.Request}
		}
		return nil
	}
	server := httptest.NewTLSServer(proxy)
	tb.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	config.Host, config.CAData = server.URL, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	g.Flag = "--kubeconfig=" + apiservertest.WriteKubeconfig(tb, config, meshNamespace)
	return g
}

// Hold withholds the events of these resources, such as "pods", until release is called.
func (g *Gate) Hold(resources ...string) (release func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	released := make(chan struct{})
	for _, resource := range resources {
		g.held[resource] = released
	}
	return func() { close(released) }
}

type heldBody struct {
	io.ReadCloser
	gate    *Gate
	request *http.Request
}

// Read returns what it has read only once the resource is released.
func (b heldBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.gate.mu.Lock()
	released := b.gate.held[path.Base(b.request.URL.Path)]
	b.gate.mu.Unlock()
	if released != nil {
		select {
		case <-released:
		case <-b.request.Context().Done():
		}
	}
	return n, err
}
