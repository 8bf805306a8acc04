package source

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/bbolt"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/gatewayapi"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
)

const (
	listTimeout = 5 * time.Second
	toAPI       = `parentRefs: [{group: "", kind: Service, name: api}]`
	grantSpec   = `from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: ops}], to: [{group: "", kind: Service}]`
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openDB(t *testing.T) *bbolt.DB {
	t.Helper()
	db, _, err := state.Open(filepath.Join(t.TempDir(), state.FileName), slog.New(slog.DiscardHandler))
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// buildObject returns an object in the namespace shop. fields are further top-level fields.
func buildObject(t *testing.T, name, spec string, fields ...string) *unstructured.Unstructured {
	t.Helper()
	u := &unstructured.Unstructured{}
	const format = `{metadata: {namespace: shop, name: %s, generation: 1, creationTimestamp: "2026-01-02T03:04:05Z"}, spec: {%s}, %s}`
	must(t, yaml.Unmarshal(fmt.Appendf(nil, format, name, spec, strings.Join(fields, ", ")), &u.Object))
	return u
}

// describeBatch returns the sorted changes, such as "+canary -old".
func describeBatch(b routes.Batch) string {
	var out []string
	for _, r := range b.Routes {
		out = append(out, "+"+r.Key.Name)
	}
	for _, g := range b.Grants {
		out = append(out, "+"+g.Key.Name)
	}
	for _, key := range b.DeletedRoutes {
		out = append(out, "-"+key.Name)
	}
	for _, key := range b.DeletedGrants {
		out = append(out, "-"+key.Name)
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

// fixture is a running Source, and its Watcher. It must be used in a synctest bubble.
type fixture struct {
	t       *testing.T
	failing atomic.Bool
	// known and send are the arguments of Run.
	known   bool
	send    func(gatewayapi.Event)
	batches chan routes.Batch
	stop    func()
}

// Run implements Watcher.
func (f *fixture) Run(ctx context.Context, known bool, sink func(gatewayapi.Event)) {
	f.known, f.send = known, sink
	<-ctx.Done()
}

// Health implements Watcher.
func (f *fixture) Health() error {
	if f.failing.Load() {
		return errors.New("connection refused")
	}
	return nil
}

func startSource(t *testing.T, db *bbolt.DB) *fixture {
	t.Helper()
	f := &fixture{t: t, batches: make(chan routes.Batch, 10)}
	s, err := Open(Config{Watcher: f, DB: db, ListTimeout: listTimeout, Log: slog.New(slog.DiscardHandler)})
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { s.Run(ctx, func(b routes.Batch) { f.batches <- b }) })
	f.stop = func() { cancel(); wg.Wait() }
	t.Cleanup(f.stop)
	synctest.Wait()
	return f
}

func (f *fixture) list(r gatewayapi.Resource, objects ...*unstructured.Unstructured) {
	f.send(gatewayapi.Event{Resource: r, Objects: objects, Complete: true})
}

func (f *fixture) update(objects ...*unstructured.Unstructured) {
	f.send(gatewayapi.Event{Resource: gatewayapi.HTTPRoutes, Objects: objects})
}

// checkBatches checks the batches since the last call.
func (f *fixture) checkBatches(when string, want ...string) {
	f.t.Helper()
	synctest.Wait()
	var got []string
	for len(f.batches) > 0 {
		got = append(got, describeBatch(<-f.batches))
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("%s, the batches are %q, want %q", when, got, want)
	}
}

// The first batch waits for all three lists. After it, only changes that concern the mesh are passed on.
func TestChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := startSource(t, openDB(t))
		f.list(gatewayapi.HTTPRoutes, buildObject(t, "a", toAPI), buildObject(t, "b", toAPI), buildObject(t, "edge", "parentRefs: [{name: edge}]"))
		f.list(gatewayapi.GRPCRoutes, buildObject(t, "grpc", toAPI))
		f.checkBatches("before the grants are listed")
		f.list(gatewayapi.ReferenceGrants, buildObject(t, "grant", grantSpec), buildObject(t, "secrets", `to: [{group: "", kind: Secret}]`))
		f.checkBatches("after all lists", "+a +b +grant +grpc")
		f.update(buildObject(t, "a", toAPI, "status: {parents: [{controllerName: a.example/b, parentRef: {name: api}}]}"))
		f.checkBatches("after a new status")
		f.update(buildObject(t, "a", toAPI+", rules: [{timeouts: {request: 1s}}]"), buildObject(t, "malformed", toAPI+", rules: 1"))
		f.checkBatches("after a new rule and a malformed route", "+a")
		f.update(buildObject(t, "a", "parentRefs: [{name: edge}]"))
		f.checkBatches("after a move to a Gateway", "-a")
		f.list(gatewayapi.HTTPRoutes, buildObject(t, "c", toAPI))
		f.checkBatches("after a new list", "+c -b")
		f.send(gatewayapi.Event{Resource: gatewayapi.ReferenceGrants, Objects: []*unstructured.Unstructured{buildObject(t, "grant", grantSpec)}, Deleted: true})
		f.checkBatches("after a deletion", "-grant")
	})
}

// A restarted Source uses its copy only if the API server fails, and then passes on what has changed in the meantime.
func TestStoredCopy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := openDB(t)
		f := startSource(t, db)
		f.list(gatewayapi.HTTPRoutes, buildObject(t, "a", toAPI), buildObject(t, "b", toAPI), buildObject(t, "c", toAPI))
		f.list(gatewayapi.ReferenceGrants, buildObject(t, "grant", grantSpec))
		synctest.Wait()
		f.list(gatewayapi.HTTPRoutes, buildObject(t, "a", toAPI), buildObject(t, "b", toAPI))
		f.stop() // within saveInterval

		f = startSource(t, db)
		if !f.known {
			t.Error("the Watcher was not told of the stored objects")
		}
		time.Sleep(3*listTimeout + time.Second)
		f.checkBatches("while the API server is slow")
		f.failing.Store(true)
		time.Sleep(listTimeout)
		f.checkBatches("while the API server fails", "+a +b +grant")
		f.list(gatewayapi.HTTPRoutes, buildObject(t, "a", toAPI))
		f.list(gatewayapi.GRPCRoutes)
		f.list(gatewayapi.ReferenceGrants, buildObject(t, "grant", grantSpec))
		f.checkBatches("after the lists", "-b")
	})
}

// Without routes, the Source starts as soon as it has empty lists or the API server has failed, and stores nothing.
func TestNoRoutes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := openDB(t)
		f := startSource(t, db)
		for _, r := range slices.Repeat(gatewayapi.ListResources(), 2) {
			f.list(r)
		}
		f.checkBatches("without CRDs", "")
		f.stop()
		f = startSource(t, db)
		f.failing.Store(true)
		time.Sleep(listTimeout)
		f.checkBatches("while the API server fails", "")
		must(t, db.View(func(tx *bbolt.Tx) error {
			if f.known || tx.Bucket([]byte(bucket)) != nil {
				t.Error("the bucket exists")
			}
			return nil
		}))
	})
}

// A route with every kind of field is loaded exactly as it was converted, so a restart is not a change.
func TestStoreRoundTrip(t *testing.T) {
	t.Parallel()
	const rules = `
rules:
[{name: all, timeouts: {request: 2s, backendRequest: 1s}, retry: {codes: [503], attempts: 2, backoff: 10ms},
  matches: [{path: {type: PathPrefix, value: /a}, method: GET, headers: [{name: A, value: b}], queryParams: [{name: c, type: RegularExpression, value: d+}]}],
  filters: [{type: URLRewrite, urlRewrite: {hostname: a.example, path: {type: ReplacePrefixMatch, replacePrefixMatch: /b}}},
    {type: RequestMirror, requestMirror: {backendRef: {name: copy, port: 80}, percent: 5}},
    {type: ResponseHeaderModifier, responseHeaderModifier: {remove: [e], add: [{name: f, value: g}]}}],
  backendRefs: [{name: v1, port: 80}, {group: endpoint.aether.io, kind: MeshService, name: v2, port: 80, weight: 0,
    filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-aether-subset-version, value: v2}]}}]}]},
 {filters: [{type: RequestRedirect, requestRedirect: {scheme: https, port: 8443}}]},
 {retry: {codes: []}, matches: [{headers: []}], backendRefs: [{name: v1, port: 80}], filters: [{type: RequestHeaderModifier, requestHeaderModifier: {remove: []}}]}]`
	log := slog.New(slog.DiscardHandler)
	s, want := newStore(openDB(t), log), Objects{}
	b := want.Apply(gatewayapi.Event{Resource: gatewayapi.HTTPRoutes, Objects: []*unstructured.Unstructured{buildObject(t, "a", toAPI+","+rules)}}, log)
	if len(b.Routes) != 1 || len(b.Routes[0].Rules) != 3 {
		t.Fatalf("the route was converted to %+v", b)
	}
	must(t, s.save(want))
	if got, err := s.load(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("loaded %+v, %v; want %+v", got.ListAll(), err, b)
	}
}

// Unusable records are set aside, and do not affect the others. The usable records show the stored format, which later
// versions must read.
func TestUnusableRecords(t *testing.T) {
	t.Parallel()
	formatRoute := func(name, rules string) string {
		return `{"Route": {"Key": {"Kind": "HTTPRoute", "Namespace": "shop", "Name": "` + name + `"}, "Generation": 1, "Created": "2026-01-02T03:04:05Z",
			"Parents": [{"Index": 0, "Target": {"Kind": "Service", "Service": {"Namespace": "shop", "Name": "api"}}}], "Rules": [` + rules + `]}}`
	}
	records := map[string]string{
		"httproutes/shop/usable":     formatRoute("usable", `{"Name": "0", "Matches": [{"Path": {"Type": "prefix", "Value": "/"}}], "NewerField": 1}`),
		"referencegrants/shop/grant": `{"Grant": {"Key": {"Namespace": "shop", "Name": "grant"}, "To": [{"Kind": "Service", "Service": {"Namespace": "shop"}}]}}`,
		"httproutes/shop/cut":        `{"Route": {`,
		"httproutes/shop/empty":      `{}`,
		"httproutes/shop/no-matches": formatRoute("no-matches", `{"Name": "0"}`),
		// No list would ever delete these routes.
		"httproutes/shop/renamed": formatRoute("other", ""),
		"tcproutes/shop/moved":    formatRoute("moved", ""),
	}
	db := openDB(t)
	s := newStore(db, slog.New(slog.DiscardHandler))
	must(t, db.Update(func(tx *bbolt.Tx) error {
		b, err := tx.CreateBucket([]byte("kubernetes.routes"))
		must(t, err)
		for key, value := range records {
			must(t, b.Put([]byte(key), []byte(value)))
		}
		return nil
	}))
	if got, err := s.load(); err != nil || describeBatch(got.ListAll()) != "+grant +usable" {
		t.Errorf("loaded %s, %v", describeBatch(got.ListAll()), err)
	}
	must(t, db.View(func(tx *bbolt.Tx) error {
		if got := tx.Bucket([]byte(bucket + ".unreadable")).Stats().KeyN; got != len(records)-2 {
			t.Errorf("%d records were set aside", got)
		}
		return nil
	}))
}
