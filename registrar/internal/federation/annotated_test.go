package federation

import (
	"fmt"
	"strings"
	"testing"
	"time"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// annotatedBy returns the record of a pod of a service in the namespace shop.
func annotatedBy(uid, service, peers string) model.Endpoint {
	ep := model.Endpoint{UID: uid, Service: model.ServiceKey{Namespace: "shop", Name: service}}
	if peers != "" {
		ep.Metadata = map[string]string{model.ExportKey: peers}
	}
	return ep
}

// A service is exported to the peers that any of its pods names, and stays exported while it has no pods. A
// new pod without the annotation withdraws the exports of its predecessors.
func TestAnnotated(t *testing.T) {
	t.Parallel()
	a, now := NewAnnotated(), time.Unix(0, 0)
	for _, tt := range []struct {
		name string
		step func()
		want string
	}{
		{"one pod", func() { a.setPod(annotatedBy("1", "payments", "b"), now) }, "map[payments.shop:[b]]"},
		{"the other names another peer too", func() { a.setPod(annotatedBy("2", "payments", "b,c"), now) }, "map[payments.shop:[b c]]"},
		{"a separate service", func() { a.setPod(annotatedBy("3", "orders", ""), now) }, "map[payments.shop:[b c]]"},
		{"an edit", func() { a.setPod(annotatedBy("2", "payments", ""), now) }, "map[payments.shop:[b]]"},
		{"the last pod that names a peer goes", func() { a.removePod("1", now) }, "map[]"},
		{"it names one again", func() { a.setPod(annotatedBy("2", "payments", "c"), now) }, "map[payments.shop:[c]]"},
		{"the last pod goes", func() { a.removePod("2", now) }, "map[payments.shop:[c]]"},
		{"a minute later", func() { a.expireServices(now.Add(time.Minute)) }, "map[payments.shop:[c]]"},
		{"a pod that names none comes", func() { a.setPod(annotatedBy("4", "payments", ""), now) }, "map[]"},
		{"it goes", func() { a.removePod("4", now) }, "map[]"},
		{"another pod comes and goes", func() { a.setPod(annotatedBy("5", "payments", "b"), now); a.removePod("5", now) }, "map[payments.shop:[b]]"},
		{"the mesh forgets the service", func() { a.expireServices(now.Add(projection.DefaultRetention)) }, "map[]"},
		{"an unknown pod goes", func() { a.removePod("5", now) }, "map[]"},
		{"after a restart", func() { a.restoreExports(map[string][]string{"payments.shop": {"b", "c"}}, now) }, "map[payments.shop:[b c]]"},
		{"a pod comes", func() { a.setPod(annotatedBy("1", "payments", "c"), now) }, "map[payments.shop:[c]]"},
		{"what was exported before is known late", func() { a.restoreExports(map[string][]string{"payments.shop": {"b"}}, now) }, "map[payments.shop:[c]]"},
		{"it goes again", func() { a.removePod("1", now); a.expireServices(now.Add(projection.DefaultRetention)) }, "map[]"},
		{"a service loses its only pod, and much later another one", func() {
			a.setPod(annotatedBy("6", "stock", "b"), now)
			a.setPod(annotatedBy("7", "mail", "c"), now)
			a.removePod("6", now)
			a.removePod("7", now.Add(projection.DefaultRetention))
		}, "map[mail.shop:[c]]"},
		{"that is forgotten too", func() { a.expireServices(now.Add(2 * projection.DefaultRetention)) }, "map[]"},
	} {
		tt.step()
		if got, complete := a.listExports(); fmt.Sprint(got) != tt.want || complete {
			t.Errorf("%s: %v, complete %v, want %s", tt.name, got, complete, tt.want)
		}
	}
	if len(a.pods) != 1 || len(a.services) != 1 {
		t.Errorf("%v and %v stay", a.pods, a.services)
	}
}

// The annotation applies only to peers that allow the namespace, and only if the configuration does not export
// the service explicitly.
func TestWithAnnotated(t *testing.T) {
	t.Parallel()
	services := map[string][]string{"payments.shop": {"b", "c"}, "orders.shop": {"b"}, "mail.office": {"b"}}
	for _, tt := range []struct {
		name string
		peer federationv1alpha1.Peer
		want string
	}{
		{"nothing is allowed", federationv1alpha1.Peer{Name: "b"}, ""},
		{"one namespace", federationv1alpha1.Peer{Name: "b", ExportNamespaces: []string{"shop"}}, "orders.shop[] payments.shop[]"},
		{"all", federationv1alpha1.Peer{Name: "b", ExportNamespaces: []string{"*"}}, "mail.office[] orders.shop[] payments.shop[]"},
		{"another peer", federationv1alpha1.Peer{Name: "c", ExportNamespaces: []string{"*"}}, "payments.shop[]"},
		{"a peer that no pod names", federationv1alpha1.Peer{Name: "d", ExportNamespaces: []string{"*"}}, ""},
		{"the configuration has a port", federationv1alpha1.Peer{
			Name: "b", ExportNamespaces: []string{"shop"}, Exports: []federationv1alpha1.Export{{Service: "payments.shop", Ports: []uint16{8080}}},
		}, "payments.shop[8080] orders.shop[]"},
	} {
		c := federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{tt.peer}}
		var got []string
		for _, e := range withAnnotated(c, services).Peers[0].Exports {
			got = append(got, fmt.Sprint(e.Service, e.Ports))
		}
		if text := strings.Join(got, " "); text != tt.want || len(c.Peers[0].Exports) != len(tt.peer.Exports) {
			t.Errorf("%s: %s, want %s", tt.name, text, tt.want)
		}
	}
}

// A peer receives the services that pods export by annotation, even after a restart. It loses nothing while
// the pods are not yet known.
func TestAnnotatedReachesThePeer(t *testing.T) {
	t.Parallel()
	a, b, _ := startPair(t)
	config := federationv1alpha1.Config{Ingress: []string{"203.0.113.10:15443"}, Peers: []federationv1alpha1.Peer{b.asPeer(func(p *federationv1alpha1.Peer) {
		p.ExportNamespaces = []string{"shop"}
	})}}
	a.setConfig(config)
	pod := annotatedBy("1", "payments", "mesh-b")
	a.annotated.PodChanged(pod)
	a.annotated.PodsKnown()
	a.awaitExports(t, 1)
	services := []projection.Served{a.servedService("payments", 8080)}
	a.ExportsChanged(services)
	const names = web + " payments.shop.mesh-a.example:8080@[203.0.113.10:15443]"
	b.awaitImports(t, names)

	a.stop()
	a.start()
	b.setConfig(federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{a.asPeer(func(p *federationv1alpha1.Peer) {
		p.Session.Address, p.Addresses = a.address, []string{"203.0.113.0/24"}
	})}})
	a.ExportsChanged(services)
	a.exports.mu.Lock()
	offered := a.exports.offers["mesh-b"]
	if offered.complete || len(offered.services) != 1 {
		t.Errorf("before the pods are known: %+v", offered)
	}
	a.exports.mu.Unlock()
	a.annotated.PodChanged(annotatedBy("1", "payments", ""))
	a.annotated.PodsKnown()
	a.awaitExports(t, 0)
	b.awaitImports(t, "")
}

// awaitExports returns when the publisher has this many exports.
func (m *mesh) awaitExports(t *testing.T, count int) {
	t.Helper()
	want := fmt.Sprintf("%d exports", count)
	for {
		select {
		case <-m.called:
			if strings.HasSuffix(m.takeCalls(), want) {
				return
			}
		case <-time.After(20 * time.Second): // reached only on failure
			t.Fatalf("the publisher did not get %s", want)
		}
	}
}

// A federation process that takes over must not turn the exports of Kubernetes Services in the peers' status into exports by
// annotation. They would include all ports, and outlast their entries.
func TestKubeServiceIsNotRestoredAsAnnotated(t *testing.T) {
	t.Parallel()
	a := NewAnnotated()
	a.Restore(map[string][]string{"payments.shop.svc": {"b"}, "payments.svc": {"b"}})
	if got, _ := a.listExports(); fmt.Sprint(got) != "map[payments.svc:[b]]" {
		t.Errorf("got %v, want only the mesh hostname in the namespace svc", got)
	}
}
