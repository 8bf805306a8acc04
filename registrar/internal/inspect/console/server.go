package console

import (
	"bytes"
	"context"
	"embed"
	"html/template"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// pollInterval is the time between readings. The second reading comes sooner, because rates need two.
	pollInterval   = 5 * time.Second
	firstPollDelay = time.Second
	// checkInterval is the time between runs of the checks, which open connections and list workloads.
	checkInterval = 30 * time.Second
	// staleAfter is the age from which the pages say when the nodes were last read. They say it earlier if the next reading is
	// overdue by lateAfter.
	staleAfter, lateAfter = 30 * time.Second, 10 * time.Second
)

//go:embed templates static
var files embed.FS

// Source is the console's access to a cluster or to one node. Its functions may run concurrently with each other.
type Source struct {
	// Read returns a new reading for each node. At least one reading contains the services.
	Read func(context.Context) ([]reading.Reading, error)
	// Outside returns each node's calls that leave the mesh, with their open connections.
	Outside func(context.Context) ([]model.OutsideReport, error)
	// Check returns what the check command prints.
	Check func(context.Context) ([]check.Result, error)
	// Explain returns what the explain command prints. pod is namespace/name.
	Explain func(ctx context.Context, pod, target string, request explain.Request) (explain.Answer, error)
	// Command is what a user types before "check" or "explain".
	Command string
}

// Server serves the pages. Safe for concurrent use.
type Server struct {
	source Source
	pages  *template.Template
	// view is nil until the first reading.
	view   atomic.Pointer[view]
	health atomic.Pointer[health]
	// outside is read only when outsideWanted has a request.
	outside       atomic.Pointer[outsideView]
	outsideWanted chan struct{}
	// baselines and pace belong to the goroutine that reads the nodes.
	baselines baselines
	pace      pacer
	// explaining allows one explanation at a time.
	explaining *semaphore.Weighted
}

// NewServer returns a server that displays a source.
func NewServer(source Source) *Server {
	s := &Server{
		source: source, explaining: semaphore.NewWeighted(1), outsideWanted: make(chan struct{}, 1),
		pages: template.Must(template.New("").Funcs(newFuncMap()).ParseFS(files, "templates/*.html")),
	}
	s.health.Store(&health{Verdict: check.Unknown})
	s.outside.Store(&outsideView{})
	s.requestOutside() // for the first page
	return s
}

// Run polls the nodes and runs the checks until ctx is canceled.
func (s *Server) Run(ctx context.Context) {
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() {
		for pace := new(pacer); ctx.Err() == nil; {
			pace.runTask(ctx, checkInterval, func() bool {
				s.runChecks(ctx)
				return s.health.Load().Problem == ""
			})
		}
	})
	group.Go(func() { s.watchOutside(ctx) })
	var m reading.Mesh
	for interval := firstPollDelay; ctx.Err() == nil; interval = pollInterval {
		s.pace.runTask(ctx, interval, func() bool {
			m.Add(s.source.Read(ctx))
			s.updateView(&m)
			return m.Err == nil
		})
	}
}

func (s *Server) updateView(m *reading.Mesh) {
	v := buildView(m)
	v.lifetime = min(staleAfter, s.pace.estimateCycle(pollInterval)+lateAfter)
	s.baselines = s.baselines.markSlow(v)
	v.addObservations(s.baselines)
	s.view.Store(v)
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// Prevent DNS rebinding, by which another site could read these pages under a name that resolves to loopback.
	if !isLoopbackHost(r.Host) {
		http.Error(w, "invalid Host header: open the console at the URL that it printed", http.StatusForbidden)
		return
	}
	if r.Method == http.MethodPost && r.URL.Path == "/explain" { // in a URL, headers would stay in the browser's history
		r.Body = http.MaxBytesReader(w, r.Body, http.DefaultMaxHeaderBytes)
	} else if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "the console is read-only", http.StatusMethodNotAllowed)
		return
	}
	h := w.Header()
	h.Set("Content-Security-Policy", "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
	// The types are explicit because on Windows the registry can map a suffix to a type that nosniff then rejects.
	switch r.URL.Path {
	case "/style.css":
		h.Set("Content-Type", "text/css; charset=utf-8")
		http.ServeFileFS(w, r, files, "static/style.css")
	case "/live.js":
		h.Set("Content-Type", "text/javascript; charset=utf-8")
		http.ServeFileFS(w, r, files, "static/live.js")
	case "/", "/service", "/refused", "/plaintext", "/outside", "/checks", "/explain":
		s.servePage(w, r)
	default:
		http.NotFound(w, r)
	}
}

func isLoopbackHost(host string) bool {
	name, _, err := net.SplitHostPort(host)
	if err != nil {
		name = host
	}
	address, err := netip.ParseAddr(name)
	return name == "localhost" || err == nil && address.IsLoopback()
}

func (s *Server) servePage(w http.ResponseWriter, r *http.Request) {
	p, code := s.buildPage(r)
	var body bytes.Buffer
	if err := s.pages.ExecuteTemplate(&body, "page", p); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	if code == http.StatusServiceUnavailable {
		w.Header().Set("Refresh", "1")
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(code)
	_, _ = w.Write(body.Bytes()) // this fails only when the client is gone
}
