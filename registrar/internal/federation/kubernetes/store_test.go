package kubernetes

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"
	"k8s.io/client-go/rest"

	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
)

// objects is an API server that accepts and records all writes.
type objects struct {
	mu      sync.Mutex
	version int
	calls   []string
}

func (o *objects) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.version++
	w.Header().Set("Content-Type", "application/json")
	call := r.Method + " " + path.Base(r.URL.Path)
	defer func() { o.calls = append(o.calls, call) }()
	if r.Method == http.MethodDelete {
		fmt.Fprint(w, `{"kind": "Status", "apiVersion": "v1", "status": "Success"}`)
		return
	}
	var s v1alpha1.ImportedService
	if err := json.NewDecoder(r.Body).Decode(&s); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	call += " " + s.Spec.State
	s.ResourceVersion = fmt.Sprint(o.version)
	_ = json.NewEncoder(w).Encode(s)
}

// takeCalls returns and clears the recorded calls.
func (o *objects) takeCalls() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	slices.Sort(o.calls)
	defer func() { o.calls = nil }()
	return strings.Join(o.calls, ", ")
}

// An object is written when it or its state changes, and recreated when another client deletes it. It is not
// recreated if the peer has withdrawn it or the peer was deleted.
func TestStore(t *testing.T) {
	api := &objects{}
	server := httptest.NewServer(api)
	t.Cleanup(server.Close)
	client, err := NewClient(&rest.Config{Host: server.URL}, "portolan-system")
	if err != nil {
		t.Fatal(err)
	}
	peers := NewPeers(client, Settings{})
	peer := &v1alpha1.FederationPeer{Namespace: "portolan-system", Name: "mesh-b", UID: "u1"}
	if err := peers.objects.Add(peer); err != nil {
		t.Fatal(err)
	}
	services := NewServices(client, peers, slog.New(slog.DiscardHandler))
	store := services.Term(t.Context())
	services.setLost(map[string]known{}) // as Keep does
	object := func(fqdn string) []byte {
		out, err := proto.Marshal(&hamlettypes.FederatedService{Fqdn: fqdn})
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	save := func(one map[string][]byte) func() error { return func() error { return store.Save("mesh-b", one) } }
	state := func(text string) func() error {
		return func() error { return store.SetStates("mesh-b", map[string]string{"a": text, "missing": text}) }
	}
	deleted := func(id string) func() error {
		return func() error {
			services.handleEvent(&v1alpha1.ImportedService{Name: "mesh-b." + id, ResourceVersion: "1000"}, true)
			return nil
		}
	}
	for _, tt := range []struct {
		name string
		step func() error
		want string
	}{
		{"two services", save(map[string][]byte{"a": object("a.b"), "b": object("b.b")}), "PATCH mesh-b.a imported, PATCH mesh-b.b imported"},
		{"one changes", save(map[string][]byte{"a": object("a.b"), "b": object("c.b")}), "PATCH mesh-b.b imported"},
		{"the state as it is", state("imported"), ""},
		{"another state", state("refused"), "PATCH mesh-b.a refused"},
		{"the same again", state("refused"), ""},
		{"somebody deletes it", deleted("a"), ""},
		{"it comes back as it was", store.recreateLost, "PATCH mesh-b.a refused"},
		{"once", store.recreateLost, ""},
		{"the peer withdraws it", save(map[string][]byte{"a": nil}), "DELETE mesh-b.a"},
		{"its end is seen", deleted("a"), ""},
		{"it stays away", store.recreateLost, ""},
		{"somebody deletes the other", deleted("b"), ""},
		{"and the peer withdraws it", save(map[string][]byte{"b": nil}), ""},
		{"so it stays away", store.recreateLost, ""},
		{"a third one", save(map[string][]byte{"c": object("c.b")}), "PATCH mesh-b.c imported"},
		{"the peer is deleted", func() error { return peers.objects.Delete(peer) }, ""},
		{"its objects follow", deleted("c"), ""},
		{"they stay away", store.recreateLost, ""},
	} {
		if err := tt.step(); err != nil {
			t.Errorf("%s: %v", tt.name, err)
		}
		if got := api.takeCalls(); got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}
