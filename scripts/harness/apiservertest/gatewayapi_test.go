package apiservertest_test

import (
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// A route can be applied as soon as the CRDs are installed, and can be deleted again.
func TestGatewayAPI(t *testing.T) {
	t.Parallel()
	server := shared.Server(t)
	server.InstallGatewayAPI(t)
	const manifests = `
---
# An empty document.
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: canary}, spec: {}}
`
	getRoute := func() error {
		return clientFor(t, server.Admin()).CoreV1().RESTClient().Get().
			AbsPath("/apis/gateway.networking.k8s.io/v1/namespaces/default/httproutes/canary").Do(t.Context()).Error()
	}
	server.Apply(t, manifests)
	if err := getRoute(); err != nil {
		t.Errorf("get the applied route: %v", err)
	}
	server.Delete(t, manifests)
	if err := getRoute(); !apierrors.IsNotFound(err) {
		t.Errorf("get the deleted route: %v", err)
	}
}
