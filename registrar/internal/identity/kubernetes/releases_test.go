package kubernetes

import (
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientgo "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
	"github.com/portolan-mesh/portolan/testdata"
)

// The signer keeps the root in the Secret of an earlier release, and registrars read the same root from that
// release's ConfigMap. Peers have a copy of this root, so a new root would break federation. A rotation
// continues at the step that the release has published.
func TestRootsOfReleases(t *testing.T) {
	const namespace, trustDomain = "portolan-system", "aether.internal"
	files, err := fs.Glob(testdata.Releases, "releases/*/cluster/ca*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("no releases: %v", err)
	}
	for _, file := range files {
		t.Run(file, func(t *testing.T) {
			client, log := serveRecorded(t, file), slog.New(slog.NewTextHandler(t.Output(), nil))
			requester, err := NewRequester(RequesterConfig{
				Client: client, Namespace: namespace, TrustDomain: trustDomain, Saved: identity.NewBundleFile(t.TempDir()), Log: log,
			})
			if err != nil {
				t.Fatal(err)
			}
			published, err := requester.Bundle(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			clock := func() time.Time { return published.Roots[len(published.Roots)-1].NotBefore.Add(time.Hour) }
			ca, err := identity.NewCA(&secret{client: client.CoreV1().Secrets(namespace), namespace: namespace, now: clock, ctx: t.Context()}, trustDomain, clock, log)
			if err != nil {
				t.Fatal(err)
			}
			got, err := ca.Bundle(t.Context())
			if err != nil || string(got.PEM()) != string(published.PEM()) {
				t.Errorf("the signer has the roots\n%s(%v), want\n%s", got.PEM(), err, published.PEM())
			}
			if release := strings.Split(file, "/")[1]; release == "2" || release == "3" {
				return // these signers publish no status
			}
			// Pending depends on the signer's flags, and no release has published Ancestor.
			ignored := cmp.Options{cmpopts.IgnoreFields(rotation.Status{}, "Pending"), cmpopts.IgnoreFields(rotation.Issuer{}, "Ancestor")}
			if d := cmp.Diff(published.CA, got.CA, ignored); d != "" {
				t.Errorf("the CA's status (-release +today):\n%s", d)
			}
		})
	}
}

// serveRecorded returns a client of a read-only API server with the core objects in a recorded file.
func serveRecorded(t *testing.T, file string) clientgo.Interface {
	t.Helper()
	text, err := fs.ReadFile(testdata.Releases, file)
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	for document := range strings.SplitSeq(string(text), "\n---\n") {
		var object metav1.PartialObjectMetadata
		body, err := yaml.YAMLToJSON([]byte(document))
		if err == nil {
			err = yaml.Unmarshal(body, &object)
		}
		if err != nil {
			t.Fatal(err)
		}
		mux.HandleFunc("GET /api/v1/namespaces/"+object.Namespace+"/"+strings.ToLower(object.Kind)+"s/"+object.Name, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_, _ = w.Write(body)
		})
	}
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return clientgo.NewForConfigOrDie(&rest.Config{Host: server.URL})
}
