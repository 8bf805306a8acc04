// Package tapport serves each pod's live view on port 15006 of the pod's loopback, where `kubectl port-forward` reaches
// it. The pod's own containers can connect too, so every resource that a client can hold is limited for each pod.
package tapport

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/tap"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// pollInterval is how often a new pod's readiness is checked.
	pollInterval = time.Second
	// requestTimeout limits the wait for a request, and for a response other than the stream.
	requestTimeout = 10 * time.Second
	// closeTimeout is how long watchers get to read their last events.
	closeTimeout   = time.Second
	maxHeaderBytes = 4 << 10
)

// Server adds pods to a hub, and serves their ports. It is safe for concurrent use.
type Server struct {
	hub *tap.Hub
	log *slog.Logger
	// running counts the goroutines of all pods.
	running sync.WaitGroup

	mu sync.Mutex
	// stops has a function for each pod, which closes the pod's port. It is nil after Run has returned.
	stops map[model.AttachmentKey]context.CancelCauseFunc
}

// New returns a Server without pods.
func New(hub *tap.Hub, log *slog.Logger) *Server {
	return &Server{hub: hub, log: log, stops: map[model.AttachmentKey]context.CancelCauseFunc{}}
}

// SetPod adds or updates a pod, without waiting for its port. readyFor returns how long the pod has been Ready, and is
// nil for a pod that is always Ready.
func (s *Server) SetPod(pod model.Pod, readyFor func() time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stops == nil {
		return
	}
	s.hub.AddPod(pod.Key.String(), tap.Pod{Namespace: pod.Namespace, Name: pod.Name}.String(), pod.Since)
	stop, isKnown := s.stops[pod.Key]
	if !isKnown {
		var ctx context.Context
		ctx, stop = context.WithCancelCause(context.Background())
		s.stops[pod.Key] = stop
		s.running.Go(func() { s.servePod(ctx, pod, readyFor) })
	}
	if declaresPort(pod) {
		stop(tap.PortDeclared)
	}
}

func declaresPort(pod model.Pod) bool {
	return slices.Contains(pod.Services.ContainerPorts, port.Tap) || slices.ContainsFunc(pod.Ports, func(p port.Port) bool { return p.Number == port.Tap })
}

// RemovePod closes a pod's streams and its sockets, which would keep its network namespace alive. It does not wait.
func (s *Server) RemovePod(key model.AttachmentKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removeLocked(key, tap.PodRemoved)
}

func (s *Server) removeLocked(key model.AttachmentKey, why tap.EndReason) {
	if stop, ok := s.stops[key]; ok {
		s.hub.RemovePod(key.String(), why)
		stop(why)
		delete(s.stops, key)
	}
}

// Run waits until ctx is canceled, and then closes all streams and sockets. The next registrar cannot start before
// this one has exited, so it finds the ports free.
func (s *Server) Run(ctx context.Context) {
	<-ctx.Done()
	s.mu.Lock()
	for key := range s.stops {
		s.removeLocked(key, tap.RegistrarStopped)
	}
	s.stops = nil
	s.mu.Unlock()
	s.running.Wait()
}

// servePod serves a pod's port until ctx is canceled. It tries only once to open the port, because a later attempt could
// take the port from an application whose container is restarting.
func (s *Server) servePod(ctx context.Context, pod model.Pod, readyFor func() time.Duration) {
	if !awaitStarted(ctx, pod.Since, readyFor) {
		return
	}
	l, err := listenInPod(ctx, pod.Netns)
	if err != nil {
		if ctx.Err() == nil {
			s.log.Warn("cannot open a pod's port for tap", "attachment", pod.Key.String(), "pod", pod.Name, "error", err,
				"hint", "use `registrar tap` for this pod, or move its application off port 15006")
		}
		return
	}
	if err := serveHTTP(ctx, l, s.hub.NewPodHandler(pod.Key.String())); err != nil {
		s.log.Warn("cannot serve a pod's port for tap", "attachment", pod.Key.String(), "pod", pod.Name, "error", err)
	}
}

// awaitStarted waits until the pod's applications have had time to bind their ports. It returns false if ctx is canceled.
func awaitStarted(ctx context.Context, since time.Time, readyFor func() time.Duration) bool {
	for ctx.Err() == nil {
		if age := time.Since(since); age >= tap.UnreadyDelay || age >= tap.ReadyDelay && (readyFor == nil || readyFor() >= tap.ReadyDelay) {
			return true
		}
		sleep.For(ctx, pollInterval)
	}
	return false
}

// serveHTTP serves until ctx is canceled, and returns once the listener and all connections are closed.
func serveHTTP(ctx context.Context, l net.Listener, h http.Handler) error {
	server := &http.Server{
		Handler: h, ReadTimeout: requestTimeout, WriteTimeout: requestTimeout, MaxHeaderBytes: maxHeaderBytes,
		BaseContext: func(net.Listener) context.Context { return ctx },
	}
	server.SetKeepAlivesEnabled(false)
	stop := context.AfterFunc(ctx, func() { _ = l.Close() })
	defer stop()
	err := server.Serve(l)
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	if server.Shutdown(closing) != nil {
		_ = server.Close() // only the listener can fail, and it is closed
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}
