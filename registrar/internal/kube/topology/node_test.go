package topology

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	bolt "go.etcd.io/bbolt"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// api is an API server that hangs until the test sets a response.
type api struct {
	mu     sync.Mutex
	labels map[string]string // nil: it hangs
	err    error
	asked  int
}

func (a *api) Get(ctx context.Context, name string, _ metav1.GetOptions) (*corev1.Node, error) {
	a.mu.Lock()
	labels, err := a.labels, a.err
	a.asked++
	a.mu.Unlock()
	switch {
	case err != nil:
		return nil, err
	case labels == nil:
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return &corev1.Node{Name: name, Labels: labels}, nil
}

func (a *api) setLocality(region, zone string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.labels, a.err = map[string]string{}, nil
	if region != "" {
		a.labels[corev1.LabelTopologyRegion] = region
	}
	if zone != "" {
		a.labels[corev1.LabelTopologyZone] = zone
	}
}

func (a *api) setError(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.err = err
}

func (a *api) countRequests() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.asked
}

func openDatabase(t *testing.T) *bolt.DB {
	t.Helper()
	db, err := bolt.Open(filepath.Join(t.TempDir(), "state.db"), 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func openNode(t *testing.T, db *bolt.DB, client Client, node string) *Node {
	t.Helper()
	n, err := Open(Config{Client: client, Node: node, DB: db, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

var (
	none  = model.Locality{}
	north = model.Locality{Region: "eu", Zone: "eu-north"}
	south = model.Locality{Region: "eu", Zone: "eu-south"}
)

// startNode runs n; reported returns the localities passed to changed so far.
func startNode(t *testing.T, n *Node) (reported func() []model.Locality, stop func()) {
	t.Helper()
	var mu sync.Mutex
	var all []model.Locality
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		done <- n.Run(ctx, func(_ context.Context, l model.Locality) {
			mu.Lock()
			defer mu.Unlock()
			all = append(all, l)
		})
	}()
	reported = func() []model.Locality {
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(all)
	}
	return reported, func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	}
}

// If the API server hangs and nothing is stored, startup waits two seconds and continues without a locality. The
// locality is reported once the API server responds, and the next process has it immediately, even if the API
// server hangs again. Changed labels are reported. An error or a deleted node changes nothing.
func TestAPIServerHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := openDatabase(t)
		server := &api{}
		n := openNode(t, db, server, "node1")
		start := time.Now()
		if got := n.Locality(t.Context()); got != none || time.Since(start) != startupTimeout {
			t.Errorf("with nothing stored: %v after %v", got, time.Since(start))
		}
		reported, stop := startNode(t, n)
		time.Sleep(3 * time.Minute)
		if got := reported(); len(got) != 0 {
			t.Errorf("reported %v while the API server hangs", got)
		}
		if n := server.countRequests(); n < 5 || n > 40 {
			t.Errorf("%d requests in 3 minutes", n)
		}
		server.setLocality("eu", "eu-north")
		time.Sleep(maxRetryDelay + requestTimeout)
		if got := reported(); !slices.Equal(got, []model.Locality{north}) {
			t.Errorf("reported %v, want %v", got, north)
		}
		server.setError(errors.New("no such node"))
		time.Sleep(time.Hour)
		if got := reported(); len(got) != 1 {
			t.Errorf("after an error reported %v", got)
		}
		server.setLocality("eu", "eu-south")
		time.Sleep(refreshInterval)
		if got := reported(); !slices.Equal(got, []model.Locality{north, south}) {
			t.Errorf("reported %v, want %v", got, south)
		}
		stop()

		hangs := &api{}
		successor := openNode(t, db, hangs, "node1")
		if got := successor.Locality(t.Context()); got != south || hangs.countRequests() != 0 {
			t.Errorf("the next process has %v after %d requests", got, hangs.countRequests())
		}
		reported, stop = startNode(t, successor)
		hangs.setLocality("", "")
		time.Sleep(time.Minute)
		if got := reported(); !slices.Equal(got, []model.Locality{none}) {
			t.Errorf("labels were removed: reported %v", got)
		}
		stop()
		if got := openNode(t, db, &api{}, "node1").Locality(t.Context()); got != none {
			t.Errorf("labels were removed: %v", got)
		}
	})
}

// If the API server responds at startup, no second request follows immediately, and the known locality is not
// reported again. Another node's stored locality is not used.
func TestAPIServerRespondsAtStartup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := openDatabase(t)
		server := &api{}
		server.setLocality("eu", "eu-north")
		n := openNode(t, db, server, "node1")
		if got := n.Locality(t.Context()); got != north {
			t.Errorf("got %v", got)
		}
		reported, stop := startNode(t, n)
		if got := reported(); len(got) != 0 || server.countRequests() != 1 {
			t.Errorf("reported %v after %d requests", got, server.countRequests())
		}
		time.Sleep(10 * refreshInterval)
		if got := reported(); len(got) != 0 || server.countRequests() < 10 || server.countRequests() > 15 {
			t.Errorf("reported %v after %d requests", got, server.countRequests())
		}
		stop()
		if got := openNode(t, db, &api{}, "node2").Locality(t.Context()); got != none {
			t.Errorf("node2 is at %v", got)
		}
	})
}
