package daemon

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// serveRemotePods serves the lists and watches of an API server with these namespaces, and these pods on other nodes.
func serveRemotePods(namespaces string, pods func(namespace string) (items string, ok bool)) http.HandlerFunc {
	return func(w http.ResponseWriter, q *http.Request) {
		kind, version, items, ok := "Pod", "v1", "", true
		if rest, isNamespaced := strings.CutPrefix(q.URL.Path, "/api/v1/namespaces/"); isNamespaced {
			items, ok = pods(strings.TrimSuffix(rest, "/pods"))
		} else if q.URL.Path == "/api/v1/namespaces" {
			kind, version, items = "PartialObjectMetadata", "meta.k8s.io/v1", namespaces
		}
		w.Header().Set("Content-Type", "application/json")
		switch {
		case !ok || q.FormValue("sendInitialEvents") != "": // the client falls back to a list
			http.Error(w, "{}", http.StatusBadRequest)
		case q.FormValue("watch") != "":
			<-q.Context().Done()
		default:
			_, _ = fmt.Fprintf(w, `{"kind": "%sList", "apiVersion": %q, "items": [%s]}`, kind, version, items)
		}
	}
}

// A call to a pod on another node works only if the API shows that neither the pod nor its Namespace has an access key.
func TestExplainRemoteRules(t *testing.T) {
	var isDown atomic.Bool
	namespaces := fmt.Sprintf(`{"metadata": {"name": "default"}}, {"metadata": {"name": "shop", "annotations": {%q: "true"}}}`, annotation.KeyStrict)
	api := httptest.NewServer(serveRemotePods(namespaces, func(namespace string) (string, bool) {
		const pod = `{"metadata": {"namespace": %q, "name": %q, "annotations": {%s}}, "spec": {"nodeName": "node2"}}`
		return fmt.Sprintf(pod+","+pod+","+pod, namespace, "open-1", "", namespace, "ruled-1", `"inbound.aether.io/allow": "*=none"`,
			namespace, "kept-1", fmt.Sprintf(`%q: "8080=10/s"`, annotation.KeyRateLimit)), !isDown.Load()
	}))
	t.Cleanup(api.Close)
	netns := netnstest.New(t)
	r := newRunner(t, func(runConfig) []model.Pod { return []model.Pod{newClientPod(netns.Path)} })
	r.cluster = newTestCluster(t, api.URL)
	r.start(t)
	for i, key := range []model.ServiceKey{{Namespace: "default", Name: "open"}, {Namespace: "default", Name: "ruled"}, {Namespace: "shop", Name: "open"}, {Namespace: "default", Name: "gone"}, {Namespace: "default", Name: "kept"}} {
		ep := newRecord(newPod(fmt.Sprint("c", i+2), fmt.Sprint("10.2.0.", i+1), ""), "")
		ep.PodName, ep.Service, ep.Identity.Namespace, ep.Node = key.Name+"-1", key, key.Namespace, "node2"
		publishRecords(t, r, ep)
	}
	wait.Until(t, "the services and namespaces are known", func() bool {
		_, synced := r.cluster.source.ListNamespaceKeys()
		return synced && r.publisher.Count() == 5
	})
	want := func(call, verdict string) {
		t.Helper()
		facts, err := r.collectFacts(t.Context(), "checkout-1", call)
		if err != nil {
			t.Fatal(err)
		}
		facts.Missing, facts.Caller.Capture = nil, ""
		if got := explain.Explain(facts); !strings.Contains(got.Verdict, verdict) || got.Works != strings.Contains(verdict, "reaches") {
			t.Errorf("%s: got %t, %s\nwant %s", call, got.Works, got.Verdict, verdict)
		}
	}
	const unknown = "only the registrar on node2 knows the access rule of "
	want("open:8080", "default/checkout-1 reaches port 8080 of default/open")
	want("ruled:8080", unknown+"default/ruled-1")
	want("10.2.0.2:8080", unknown+"default/ruled-1")
	want("10.2.0.1:8080", "to port 8080 of default/open-1 bypasses the mesh")
	want("open.shop:8080", unknown+"shop/open-1")
	want("gone:8080", unknown+"default/gone-1")
	want("kept:8080", unknown+"default/kept-1") // it may have kept a limit from before the invalid edit
	isDown.Store(true)
	want("open:8080", unknown+"default/open-1")
}

// A name with one dot is an outside host, unless its second label is a namespace.
func TestExplainOutsideHost(t *testing.T) {
	api := httptest.NewServer(serveRemotePods(`{"metadata": {"name": "default"}}, {"metadata": {"name": "shop"}}`, func(string) (string, bool) { return "", true }))
	t.Cleanup(api.Close)
	netns := netnstest.New(t)
	r := newRunner(t, func(runConfig) []model.Pod { return []model.Pod{newClientPod(netns.Path)} })
	r.cluster = newTestCluster(t, api.URL)
	r.start(t)
	wait.Until(t, "the namespaces are known", func() bool {
		_, synced := r.cluster.source.ListNamespaceKeys()
		return synced
	})
	for call, isOutside := range map[string]bool{"example.org": true, "https://example.org/a": true, "www.example.org:443": true, "wbe.shop": false, "wbe": false, "wbe.org.svc": false} {
		facts, err := r.collectFacts(t.Context(), "checkout-1", call)
		if err != nil {
			t.Fatal(err)
		}
		facts.Missing, facts.Caller.Capture = nil, ""
		for _, facts.Caller.Unnamed = range []bool{false, true} {
			if got := explain.Explain(facts); got.Works || got.Unknown != isOutside || strings.HasSuffix(got.Summary, "example.org bypasses the mesh") != isOutside {
				t.Errorf("%s, unnamed %t: got unknown %t, %s", call, facts.Caller.Unnamed, got.Unknown, got.Summary)
			}
		}
	}
}
