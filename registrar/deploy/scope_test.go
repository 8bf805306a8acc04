package deploy_test

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The chart's policies match other teams' namespaced objects only from the patch releases that fix kubernetes/kubernetes#135352,
// and `check` knows the same releases. The policies for the mesh's own objects and for Namespaces always exist.
func TestAdmissionScopeByVersion(t *testing.T) {
	t.Parallel()
	for version, isFixed := range map[string]bool{
		"v1.31.14": false, "v1.32.10": false, "v1.32.11": true, "v1.33.5-eks-abc": false, "v1.33.5+k3s1": false, "v1.33.6": false,
		"v1.33.7-eks-abc": true, "v1.33.7+k3s1": true, "1.34": false, "v1.34.2": false, "v1.34.3-gke.1000": true, "v1.35.0": true, "1.36": true,
	} {
		var policies, matching []string
		for name, o := range parseObjects(t, renderChart(t, nil, "--kube-version="+version, "--show-only=templates/manifests.yaml")) {
			if o.GetKind() != "ValidatingAdmissionPolicy" {
				continue
			}
			policies = append(policies, name)
			text := formatJSON(t, o)
			if strings.Contains(text, `"app.kubernetes.io/part-of"`) {
				continue // it selects the mesh's own objects
			}
			if strings.Contains(text, `"pods"`) || strings.Contains(text, `"services"`) || strings.Contains(text, `"deployments"`) {
				matching = append(matching, name)
			}
		}
		if len(policies) != 9 || len(matching) != map[bool]int{true: 4}[isFixed] {
			t.Errorf("%s: of the policies %q, %q match workloads or Services", version, policies, matching)
		}
		if check.FailsInNewNamespaces(version) == isFixed {
			t.Errorf("%s: check disagrees with the chart", version)
		}
	}
}

// heldBody delivers no data while its lock is held.
type heldBody struct {
	io.ReadCloser
	held *sync.RWMutex
}

// Read implements io.Reader.
func (b heldBody) Read(data []byte) (int, error) {
	n, err := b.ReadCloser.Read(data)
	b.held.RLock()
	defer b.held.RUnlock()
	return n, err
}

// startLaggingServer returns an API server whose watch of Namespaces stands still while the lock is held. It stores them in the
// shared server's etcd, through a proxy.
func startLaggingServer(t *testing.T) (*apiservertest.Server, *sync.RWMutex) {
	t.Helper()
	etcd, err := url.Parse(shared.Server(t).EtcdURL())
	if err != nil {
		t.Fatal(err)
	}
	var held sync.RWMutex
	var grpc http.Protocols
	grpc.SetUnencryptedHTTP2(true)
	proxy := httptest.NewUnstartedServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(etcd) }, Transport: &http.Transport{Protocols: &grpc}, FlushInterval: -1,
		ErrorLog: log.New(io.Discard, "", 0), // the API server is killed with open watches
		ModifyResponse: func(r *http.Response) error {
			if strings.HasSuffix(r.Request.URL.Path, "/Watch") {
				r.Body = heldBody{r.Body, &held}
			}
			return nil
		},
	})
	proxy.Config.Protocols = &grpc
	proxy.Start()
	t.Cleanup(proxy.Close)
	return apiservertest.Start(t, "--etcd-prefix=/"+shared.Server(t).UniqueName("lagging"), "--etcd-servers-overrides=/namespaces#"+proxy.URL), &held
}

// With the chart's defaults, another team can create objects in a namespace that the API server has not yet cached, on every
// version. With all policies, that fails on exactly the versions of which `check` warns.
func TestNewNamespace(t *testing.T) {
	t.Parallel()
	server, lag := startLaggingServer(t)
	u, p := connectHelmUser(t, server, ""), valuePolicy{dynamic.NewForConfigOrDie(server.Admin())}
	createInNewNamespace := func() (notFound []string) {
		lag.Lock()
		defer lag.Unlock()
		name := server.UniqueName("team")
		u.run(t, "kubectl create namespace "+name)
		for _, kind := range []string{"Deployment", "Job", "Service"} {
			object := newObject(t, kind, "labels", "team", "a")
			if _, err := p.findResourceIn(name, object).Create(t.Context(), object, metav1.CreateOptions{}); apierrors.IsNotFound(err) {
				notFound = append(notFound, kind)
			} else if err != nil {
				t.Fatal(err)
			}
		}
		return notFound
	}
	runCheck := func() check.Result {
		results := check.ClusterFacts{API: connectPlugin(t, server, namespace, "")}.Check(t.Context())
		if i := slices.IndexFunc(results, func(r check.Result) bool { return r.Name == "admission" }); i >= 0 {
			return results[i]
		}
		return check.Result{}
	}
	awaitRejection := func(kind string) {
		wait.Until(t, "an invalid "+kind+" is rejected", func() bool { return p.create(t, newObject(t, kind, "labels", annotation.KeyServices, "enabled")) != "" })
	}

	u.run(t, "kubectl create namespace "+valueNamespace+`; helm -n portolan-system install portolan "$CHART" --create-namespace`)
	awaitRejection("Namespace")
	if notFound := createInNewNamespace(); len(notFound) > 0 {
		t.Errorf("with the defaults, the creation of %q fails with 404", notFound)
	}
	if r := runCheck(); len(r.Problems)+len(r.Warnings) > 0 || r.Untested {
		t.Errorf("with the defaults, check reports %+v", r)
	}

	u.run(t, `helm -n portolan-system upgrade portolan "$CHART" --set admissionScope=all
		kubectl delete validatingadmissionpolicybinding portolan-startup-taint`)
	awaitRejection("Deployment")
	notFound, r := createInNewNamespace(), runCheck()
	t.Logf("with all policies, the creation of %q fails with 404", notFound)
	if (len(notFound) > 0) != strings.Contains(fmt.Sprint(r.Warnings), "with 404") || *oldest && len(notFound) != 3 {
		t.Errorf("check has the warnings %q", r.Warnings)
	}
	if !strings.Contains(fmt.Sprint(r.Problems), "the policy binding portolan-startup-taint is missing") {
		t.Errorf("without a binding, check has the problems %q", r.Problems)
	}
}
