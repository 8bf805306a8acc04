package kubernetes_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientgo "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/kubernetes"
	kubeclient "github.com/portolan-mesh/portolan/registrar/internal/kube/client"
)

// counter counts the requests of its clients by verb and resource, and the peak number of concurrent writes.
type counter struct {
	mu            sync.Mutex // guards the rest
	requests      map[string]int
	writing, most int
	// refusedStreams counts the streaming lists of certificate requests that the API server refused, as Kubernetes 1.31 does.
	refusedStreams int
}

// newClient returns a client as the product configures it, from a configuration with
// client-go's default limit.
func (c *counter) newClient(config *rest.Config) clientgo.Interface {
	config = rest.CopyConfig(config)
	config.QPS = 0
	config = kubeclient.Paced(config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(req *http.Request) (*http.Response, error) {
			done := c.beginRequest(req)
			defer done()
			resp, err := next.RoundTrip(req)
			if err == nil && resp.StatusCode == http.StatusUnprocessableEntity {
				c.countRefusal(req)
			}
			return resp, err
		})
	})
	return clientgo.NewForConfigOrDie(config)
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

func (c *counter) beginRequest(req *http.Request) (end func()) {
	verb, path := req.Method, strings.Split(strings.Trim(req.URL.Path, "/"), "/")
	if req.URL.Query().Get("watch") != "" {
		verb = "WATCH"
	}
	what := verb + " " + path[len(path)-1]
	if req.Method == http.MethodDelete { // the last part of the path is a name
		what = verb
	}
	write := req.Method != http.MethodGet && !strings.Contains(req.URL.Path, "/leases")
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests[what]++
	if !write {
		return func() {}
	}
	c.writing++
	c.most = max(c.most, c.writing)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.writing--
	}
}

func (c *counter) countRefusal(req *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if req.URL.Query().Has("sendInitialEvents") && strings.HasSuffix(req.URL.Path, "/certificatesigningrequests") {
		c.refusedStreams++
	}
}

// When the mesh is installed in a running cluster, all nodes concurrently request a certificate for each of
// their accounts. Nodes and signer send no unnecessary requests, and the signer limits its concurrent writes.
func TestManyCertificates(t *testing.T) {
	nodes, accounts := 50, 20
	if testing.Short() {
		nodes, accounts = 20, 5 // still more nodes than the signer may have concurrent writes
	}
	r := reuseRig(t)
	ctx, cancel := context.WithTimeout(t.Context(), 10*patient)
	defer cancel()
	r.runEverywhere(nodes, accounts)

	signing, asking := &counter{requests: map[string]int{}}, &counter{requests: map[string]int{}}
	s, err := kubernetes.NewSigner(kubernetes.SignerConfig{
		Client: signing.newClient(r.server.Admin()), Namespace: namespace, Name: "a", Requesters: user, TrustDomain: domain,
		Lifetime: time.Hour, Clock: time.Now, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	running, stop := context.WithCancel(ctx)
	signer := make(chan error, 1)
	go func() { signer <- s.Run(running) }()
	r.awaitRoots(ctx, r.newRequester(account, "node0"))

	var each errgroup.Group
	requesters := make([]*kubernetes.Requester, nodes)
	for n := range requesters {
		requesters[n], err = kubernetes.NewRequester(kubernetes.RequesterConfig{
			Client: asking.newClient(r.server.PodAccount(t, namespace, account, fmt.Sprint("node", n))), Namespace: namespace, TrustDomain: domain,
			Saved: identity.NewBundleFile(t.TempDir()), Log: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	start := time.Now()
	for n, q := range requesters {
		each.Go(func() error {
			for a := range accounts { // a node adopts its pods one after the other
				if _, err := q.Sign(ctx, newSignRequest(t, fmt.Sprint("node", n), shopIdentity(fmt.Sprint("account", a)))); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := each.Wait(); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d certificates in %s", nodes*accounts, time.Since(start).Round(time.Millisecond))
	stop()
	if err := <-signer; err != nil {
		t.Error(err)
	}

	pairs := nodes * accounts
	asking.checkCounts(t, "the nodes", map[string]int{"POST certificatesigningrequests": pairs, "WATCH certificatesigningrequests": pairs, "DELETE": pairs})
	// The API server closes a watch that falls behind, and a new watch replaces it.
	watches := signing.requests["WATCH certificatesigningrequests"]
	signing.checkCounts(t, "the signer", map[string]int{
		"PUT approval": pairs, "PUT status": pairs, "WATCH certificatesigningrequests": watches,
		"GET certificatesigningrequests": signing.refusedStreams, // a plain list only replaces a streaming list
	})
	if watches > pairs/10 {
		t.Errorf("the signer began %d watches", watches)
	}
	if lists := signing.requests["GET pods"]; lists < nodes || lists > pairs/4 {
		t.Errorf("the signer listed pods %d times, for %d nodes", lists, nodes)
	}
	if signing.most > 16 {
		t.Errorf("the signer had %d concurrent writes", signing.most)
	}
}

// checkCounts compares the counts with want; other requests about certificates are errors.
func (c *counter) checkCounts(t *testing.T, who string, want map[string]int) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, what := range slices.Sorted(maps.Keys(c.requests)) {
		_, named := want[what]
		if strings.Contains(what, "certificate") && !named || named && c.requests[what] != want[what] {
			t.Errorf("%s: %d times %s, want %d", who, c.requests[what], what, want[what])
		}
	}
}

// runEverywhere creates a pod of each account on each node.
func (r *rig) runEverywhere(nodes, accounts int) {
	r.t.Helper()
	var each errgroup.Group
	each.SetLimit(16)
	for a := range accounts {
		name := fmt.Sprint("account", a)
		r.mustExist(r.admin.CoreV1().ServiceAccounts("shop").Create(r.t.Context(), &corev1.ServiceAccount{Name: name}, metav1.CreateOptions{}))
		for n := range nodes {
			each.Go(func() error {
				_, err := r.admin.CoreV1().Pods("shop").Create(r.t.Context(), &corev1.Pod{
					Name: fmt.Sprint(name, "-", n),
					Spec: corev1.PodSpec{NodeName: fmt.Sprint("node", n), ServiceAccountName: name, Containers: []corev1.Container{{Name: "app", Image: "app"}}},
				}, metav1.CreateOptions{})
				return err
			})
		}
	}
	if err := each.Wait(); err != nil {
		r.t.Fatal(err)
	}
}
