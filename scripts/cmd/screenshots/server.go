package main

import (
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// server is the application in one pod.
type server struct {
	shop     *shop
	workload workload
	replica  replica
	requests atomic.Int64
}

func (s *server) start(tb testing.TB, port int32) {
	tb.Helper()
	var listener net.Listener
	err := ns.WithNetNSPath(s.replica.Netns, func(ns.NetNS) (err error) {
		listener, err = new(net.ListenConfig).Listen(tb.Context(), "tcp4", fmt.Sprint(":", port))
		return err
	})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = listener.Close() })
	if s.workload.tcpPort != 0 {
		go serveEcho(listener)
		return
	}
	go func() { _ = (&http.Server{Handler: s, ReadHeaderTimeout: callTimeout}).Serve(listener) }() // until the listener is closed
}

func serveEcho(listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer conn.Close()
			_, _ = io.Copy(conn, conn)
		}()
	}
}

// ServeHTTP implements http.Handler.
func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f := s.workload.fault
	isSelected := strings.HasSuffix(s.replica.Spec.Name, f.pod) && strings.HasPrefix(r.URL.Path, f.path)
	if !s.shop.hasIncidents.Load() || !isSelected || f.alternates && s.requests.Add(1)%2 == 0 {
		f = fault{}
	}
	jitter := 0.8 + 0.4*rand.Float64() //nolint:gosec // no secret
	wait.Sleep(r.Context(), time.Duration(jitter*float64(cmp.Or(f.delay, s.workload.latency))))
	if s.workload.needs != "" && s.shop.sendCall(r.Context(), s.replica, s.workload.needs) != nil {
		f.status = http.StatusBadGateway
	}
	w.WriteHeader(cmp.Or(f.status, http.StatusOK))
}
