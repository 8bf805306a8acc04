package kubernetes

import (
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/limit"
	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/identity"
)

// newPeerObject returns a FederationPeer with the given creation time.
func newPeerObject(name, trustDomain string, created int64) *v1alpha1.FederationPeer {
	return &v1alpha1.FederationPeer{
		Name: name, CreationTimestamp: metav1.NewTime(time.Unix(created, 0)), Spec: v1alpha1.FederationPeerSpec{TrustDomain: trustDomain},
	}
}

// An invalid peer does not affect other peers. It keeps its previous version, and its error names the object's
// field.
func TestCompose(t *testing.T) {
	validate := func(c federationv1alpha1.Config) error {
		seen := map[string]string{}
		for i, p := range c.Peers {
			field := "peers[" + string(rune('0'+i)) + "].trustDomain"
			if p.TrustDomain == "" {
				return limit.Errorf(field, "it is empty")
			}
			if other := seen[p.TrustDomain]; other != "" {
				return limit.Errorf(field, "%q is that of %s too", p.TrustDomain, other)
			}
			seen[p.TrustDomain] = p.Name
		}
		return nil
	}
	former := []federationv1alpha1.Peer{{Name: "b", TrustDomain: "b.example"}, {Name: "c", TrustDomain: "a.example"}}
	for _, tt := range []struct {
		name    string
		peers   []*v1alpha1.FederationPeer
		want    string
		refused map[string]string
	}{
		{"all are valid", []*v1alpha1.FederationPeer{newPeerObject("a", "a.example", 1), newPeerObject("b", "new.example", 2)}, "a=a.example b=new.example", map[string]string{}},
		{
			"the newest version is invalid",
			[]*v1alpha1.FederationPeer{newPeerObject("a", "a.example", 1), newPeerObject("b", "", 2)},
			"a=a.example b=b.example",
			map[string]string{"b": "spec.trustDomain: it is empty"},
		},
		{
			"two exclude each other",
			[]*v1alpha1.FederationPeer{newPeerObject("a", "x.example", 1), newPeerObject("d", "x.example", 2), newPeerObject("b", "b.example", 3)},
			"a=x.example b=b.example",
			map[string]string{"d": `spec.trustDomain: "x.example" is that of a too`},
		},
		{
			"the former version excludes another peer",
			[]*v1alpha1.FederationPeer{newPeerObject("a", "a.example", 1), newPeerObject("c", "", 2)},
			"a=a.example",
			map[string]string{"c": "spec.trustDomain: it is empty"},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, refused := composeConfig(federationv1alpha1.Config{Ingress: []string{"gw:1"}, Peers: former}, tt.peers, func(*federationv1alpha1.Peer) error { return nil }, validate)
			var got []string
			for _, p := range c.Peers {
				got = append(got, p.Name+"="+p.TrustDomain)
			}
			if text := strings.Join(got, " "); text != tt.want || len(c.Ingress) != 1 {
				t.Errorf("%s with ingress %q, want %s", text, c.Ingress, tt.want)
			}
			texts := map[string]string{}
			for name, err := range refused {
				texts[name] = err.Error()
			}
			if diff := cmp.Diff(tt.refused, texts); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// An earlier release admitted empty lists and treated them as absent. Such an object is refused, and an export
// without ports is withdrawn even from the last good version. The peer's other exports keep working.
func TestComposeStoredEmptyLists(t *testing.T) {
	t.Parallel()
	const stock = `{"service":"stock.shop"}`
	for _, tt := range []struct{ name, spec, former, want, refusal string }{
		{"no last good version", `"exports":[{"service":"payments.shop","ports":[]},` + stock + `]`, "", stock, "spec.exports[0].ports: the list is empty"},
		{"last good version with all ports", `"exports":[{"service":"payments.shop","ports":[]},` + stock + `]`, `{"service":"payments.shop"},` + stock, stock, "spec.exports[0].ports: the list is empty"},
		{"last good version with one port", `"exports":[{"service":"payments.shop","ports":[]}]`, `{"service":"payments.shop","ports":[8080]}`, `{"service":"payments.shop","ports":[8080]}`, "spec.exports[0].ports: the list is empty"},
		{"ingress", `"exports":[{"service":"stock.shop","ingress":[]}]`, "", stock, "spec.exports[0].ingress: the list is empty"},
		{"domains", `"domains":[],"exports":[` + stock + `]`, "", stock, "spec.domains: the list is empty"},
		{"services", `"services":"# none\n"`, stock, stock, "spec.services: it is empty"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			ca, err := identity.OpenCA(filepath.Join(t.TempDir(), "ca"), "b.example", time.Now, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			bundle, err := ca.Bundle(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			object := newPeerObject("b", "b.example", 1)
			object.Spec.Roots = string(bundle.PEM())
			former := federationv1alpha1.Config{Ingress: []string{"203.0.113.10:15443"}}
			if tt.former != "" {
				former.Peers = []federationv1alpha1.Peer{object.Peer()}
				err = json.Unmarshal([]byte("["+tt.former+"]"), &former.Peers[0].Exports)
			}
			if err := errors.Join(err, json.Unmarshal([]byte("{"+tt.spec+"}"), &object.Spec)); err != nil {
				t.Fatal(err)
			}
			c, refused := composeConfig(former, []*v1alpha1.FederationPeer{object.DeepCopy()}, func(*federationv1alpha1.Peer) error { return nil }, func(c federationv1alpha1.Config) error {
				return c.Validate(federationv1alpha1.Mesh{Domain: "a.example", TrustDomain: "a.example"})
			})
			if err := refused["b"]; err == nil || !strings.HasPrefix(err.Error(), tt.refusal) {
				t.Errorf("refusal: %v, want %s", err, tt.refusal)
			}
			if len(c.Peers) != 1 {
				t.Fatalf("%d peers are in force, want 1", len(c.Peers))
			}
			if got, err := json.Marshal(c.Peers[0].Exports); err != nil || string(got) != "["+tt.want+"]" {
				t.Errorf("exports: %s, %v; want [%s]", got, err, tt.want)
			}
		})
	}
}

// A new process learns from the status which services were exported, because their pods may be gone.
func TestExported(t *testing.T) {
	client, err := NewClient(&rest.Config{Host: "http://127.0.0.1:0"}, "portolan-system")
	if err != nil {
		t.Fatal(err)
	}
	peers := NewPeers(client, Settings{})
	for name, states := range map[string][]v1alpha1.ServiceState{
		"b": {{Service: "payments.shop", State: "exported, accepted"}, {Service: "stock.shop", State: "imported as stock.shop.b.example"}},
		"c": {{Service: "payments.shop", State: "exported, not offered"}},
	} {
		o := newPeerObject(name, name+".example", int64(name[0]))
		o.Status.Services = states
		if err := peers.objects.Add(o); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff(map[string][]string{"payments.shop": {"b", "c"}}, peers.Exported()); diff != "" {
		t.Error(diff)
	}
}

// configured is a Federation that records how many peers each configuration had.
type configured struct {
	receiver
	peers []int
}

func (c *configured) SetConfig(config federationv1alpha1.Config) error {
	c.peers = append(c.peers, len(config.Peers))
	return c.receiver.SetConfig(config)
}

// Deleting and recreating a FederationPeer deletes its ImportedServices, even if the watch missed the
// deletion. The federator therefore opens a new session, while a registrar is not affected.
func TestRecreatedPeer(t *testing.T) {
	for _, tt := range []struct {
		name   string
		writes bool
		want   []int
	}{{"the process with the sessions", true, []int{2, 1, 2}}, {"a registrar", false, []int{2}}} {
		t.Run(tt.name, func(t *testing.T) {
			client, err := NewClient(&rest.Config{Host: "http://127.0.0.1:0"}, "portolan-system")
			if err != nil {
				t.Fatal(err)
			}
			peers, to := NewPeers(client, Settings{}), &configured{}
			if tt.writes {
				NewServices(client, peers, slog.New(slog.DiscardHandler))
			}
			add := func(name string, uid types.UID) {
				t.Helper()
				one := newPeerObject(name, name+".example", 1)
				one.UID, one.Spec.Roots = uid, "-----BEGIN CERTIFICATE-----"
				if err := peers.objects.Add(one); err != nil {
					t.Fatal(err)
				}
			}
			add("mesh-a", "a")
			add("mesh-b", "b1")
			for _, uid := range []types.UID{"b1", "b1", "b2", "b2"} {
				add("mesh-b", uid)
				if refused, err := peers.Configure(to); err != nil || len(refused) > 0 {
					t.Fatal(refused, err)
				}
			}
			if !slices.Equal(to.peers, tt.want) {
				t.Errorf("configurations with %v peers, want %v", to.peers, tt.want)
			}
		})
	}
}

// strict is a Federation that refuses peers without a trust domain.
type strict struct{ receiver }

func (*strict) Validate(c federationv1alpha1.Config) error {
	for _, p := range c.Peers {
		if p.TrustDomain == "" {
			return errors.New("no trust domain")
		}
	}
	return nil
}

// The status of a refused peer contains its last valid version, with which the next federator starts. A
// registrar ignores that version.
func TestRefusedPeerAfterRestart(t *testing.T) {
	one := newPeerObject("mesh-b", "mesh-b.example", 1)
	one.Namespace, one.Spec.Roots, one.Spec.Session = "portolan-system", "-----BEGIN CERTIFICATE-----", &v1alpha1.Session{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var written v1alpha1.FederationPeer
		if err := json.NewDecoder(r.Body).Decode(&written); err != nil {
			t.Error(err)
		}
		one.Status = written.Status
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(written)
	}))
	t.Cleanup(server.Close)
	client, err := NewClient(&rest.Config{Host: server.URL}, "portolan-system")
	if err != nil {
		t.Fatal(err)
	}
	var peers *Peers
	var to *strict
	start := func(writes bool) {
		peers, to = NewPeers(client, Settings{}), &strict{}
		peers.owned = writes
	}
	for _, tt := range []struct {
		name        string
		step        func()
		trustDomain string // of the active version
		reported    bool
	}{
		{"valid", func() { start(true) }, "mesh-b.example", false},
		{"refused", func() { one.Spec.TrustDomain = "" }, "mesh-b.example", true},
		{"a restart", func() { start(true) }, "mesh-b.example", true},
		{"a registrar", func() { start(false) }, "", true},
		{"valid again", func() { start(true); one.Spec.TrustDomain = "new.example" }, "new.example", false},
	} {
		tt.step()
		if err := peers.objects.Add(one.DeepCopy()); err != nil {
			t.Fatal(err)
		}
		if _, err := peers.Configure(to); err != nil {
			t.Fatal(err)
		}
		if peers.owned {
			if err := peers.Report(t.Context(), one.Name, v1alpha1.FederationPeerStatus{}); err != nil {
				t.Fatal(err)
			}
		}
		trustDomain := ""
		for _, p := range to.config.Peers {
			trustDomain = p.TrustDomain
		}
		if trustDomain != tt.trustDomain || (one.Status.InForce != "") != tt.reported {
			t.Errorf("%s: %q is in force, and the status has %q", tt.name, trustDomain, one.Status.InForce)
		}
	}
}
