package main

import (
	"bytes"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
)

// apiRequest is a registrar's request for ServiceEndpoints, without its credentials.
type apiRequest struct {
	method, uri, body string
	header            http.Header
}

// apiRecorder is a proxy between a registrar and the API server. Simulated registrars repeat the requests that it
// records, so they behave like whichever version is being measured.
type apiRecorder struct {
	// config is the registrar's configuration, with the proxy as its server.
	config *rest.Config

	mu     sync.Mutex
	list   apiRequest
	writes []apiRequest
}

// startRecorder starts a proxy for a client with this configuration.
func startRecorder(tb testing.TB, config *rest.Config) *apiRecorder {
	tb.Helper()
	target, err := url.Parse(config.Host)
	must(tb, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorLog = log.New(io.Discard, "", 0) // every watch ends with an error
	proxy.Transport, err = rest.TransportFor(rest.AnonymousClientConfig(config))
	must(tb, err)
	r := &apiRecorder{config: rest.CopyConfig(config)}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if strings.Contains(req.URL.Path, "/"+v1alpha1.Resource) {
			r.recordRequest(req)
		}
		proxy.ServeHTTP(w, req)
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	tb.Cleanup(server.Close)
	r.config.Host, r.config.CAData = server.URL, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	return r
}

func (r *apiRecorder) recordRequest(req *http.Request) {
	body, _ := io.ReadAll(req.Body) // the API server rejects a truncated body
	req.Body = io.NopCloser(bytes.NewReader(body))
	recorded := apiRequest{method: req.Method, uri: req.URL.RequestURI(), body: string(body), header: req.Header.Clone()}
	recorded.header.Del("Authorization")
	recorded.header.Del("Content-Length")
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case req.Method != http.MethodGet:
		r.writes = append(r.writes, recorded)
	case req.URL.Query().Has("sendInitialEvents"):
		r.list = recorded
	}
}

// takeRequests returns the streaming list, and the writes since the last call.
func (r *apiRecorder) takeRequests() (list apiRequest, writes []apiRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	writes, r.writes = slices.Clip(r.writes), nil
	return r.list, writes
}
