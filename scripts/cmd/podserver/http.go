package main

import (
	"crypto/sha1" //nolint:gosec // WebSocket's handshake is defined by it
	"encoding/base64"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Response headers in which a gRPC server echoes what it received.
const (
	headerAuthority = "x-seen-authority"
	headerXFCC      = "x-seen-xfcc"
)

// newHTTPHandler serves one port. gRPC requests go to the standard health and test services, and other requests
// are echoed. /status/<code> responds with that status, ?hold=2s delays the response, and an upgraded connection
// echoes its input.
func newHTTPHandler(log *slog.Logger, from answer.Origin) http.Handler {
	grpcServer := newGRPCServer(from)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		log.Info("request", "port", from.Port, "protocol", r.Proto, "authority", r.Host, "path", r.URL.Path)
		switch {
		case r.ProtoMajor == 2 && strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc"):
			grpcServer.ServeHTTP(w, r)
		case r.Header.Get("Upgrade") != "":
			serveUpgrade(w, r)
		default:
			serveEcho(w, r, from)
		}
	})
}

func serveEcho(w http.ResponseWriter, r *http.Request, from answer.Origin) {
	size, err := io.Copy(io.Discard, r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if hold, err := time.ParseDuration(r.URL.Query().Get("hold")); err == nil && !wait.Sleep(r.Context(), hold) {
		return
	}
	status := http.StatusOK
	if code, ok := strings.CutPrefix(r.URL.Path, "/status/"); ok {
		if status, err = strconv.Atoi(code); err != nil || status < 200 || status > 599 {
			http.Error(w, fmt.Sprintf("status %q: not in 200-599", code), http.StatusBadRequest)
			return
		}
	}
	reply := answer.Echo{
		Origin:    from,
		Protocol:  r.Proto,
		Authority: r.Host,
		Method:    r.Method,
		Path:      r.URL.Path,
		XFCC:      r.Header.Get("X-Forwarded-Client-Cert"),
		Remote:    r.RemoteAddr,
		Bytes:     size,
		Headers:   r.Header,
	}
	w.Header().Set("Content-Type", "application/json")
	for header := range slices.Chunk(from.Headers(), 2) {
		w.Header().Set(header[0], header[1])
	}
	w.WriteHeader(status)
	_ = printJSON(w, reply)
}

// serveUpgrade switches protocols like a WebSocket server, and then echoes its input.
func serveUpgrade(w http.ResponseWriter, r *http.Request) {
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, "upgrade: "+err.Error(), http.StatusNotImplemented)
		return
	}
	defer conn.Close()
	// Clients and proxies check that the server read the key (RFC 6455, section 4.2.2).
	accept := sha1.Sum([]byte(r.Header.Get("Sec-WebSocket-Key") + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11")) //nolint:gosec // as the RFC says
	if _, err := fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\nSec-WebSocket-Accept: %s\r\n\r\n",
		r.Header.Get("Upgrade"), base64.StdEncoding.EncodeToString(accept[:])); err != nil {
		return
	}
	_, _ = io.Copy(conn, buffered)
}
