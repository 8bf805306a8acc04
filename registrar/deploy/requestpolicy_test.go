package deploy_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"

	certificatesv1 "k8s.io/api/certificates/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	typedv1 "k8s.io/client-go/kubernetes/typed/certificates/v1"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A registrar may create certificate requests for the mesh's signer only, and may delete only its own node's requests.
// Other users are not restricted.
func (m installation) testCertificateRequests(t *testing.T) {
	t.Parallel()
	server := m.server
	admin := server.Admin()
	as := func(config *rest.Config) typedv1.CertificateSigningRequestInterface {
		t.Helper()
		client, err := kubernetes.NewForConfig(config)
		if err != nil {
			t.Fatal(err)
		}
		return client.CertificatesV1().CertificateSigningRequests()
	}
	registrar1 := as(server.PodAccount(t, namespace, "portolan-registrar", "n1"))
	registrar2 := as(server.PodAccount(t, namespace, "portolan-registrar", "n2"))
	unbound := as(server.User(rest.ImpersonationConfig{
		UserName: "system:serviceaccount:" + namespace + ":portolan-registrar", Groups: []string{"system:serviceaccounts", "system:authenticated"},
	}))
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		t.Fatal(err)
	}
	create := func(client typedv1.CertificateSigningRequestInterface, signer string) (string, error) {
		created, err := client.Create(t.Context(), &certificatesv1.CertificateSigningRequest{
			GenerateName: "test-",
			Spec: certificatesv1.CertificateSigningRequestSpec{
				Request: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}), SignerName: signer,
				Usages: []certificatesv1.KeyUsage{certificatesv1.UsageClientAuth},
			},
		}, metav1.CreateOptions{})
		return created.GetName(), err
	}
	const ours, kubelet = "portolan.aether.io/workload", certificatesv1.KubeAPIServerClientSignerName
	// The API server enforces new policies and roles after a moment.
	wait.Until(t, "the policy is in force", func() bool {
		_, err := create(registrar1, kubelet)
		return apierrors.IsForbidden(err) && strings.Contains(err.Error(), "for the signer "+ours+" only")
	})
	created := func(client typedv1.CertificateSigningRequestInterface, signer string) string {
		t.Helper()
		name, err := create(client, signer)
		if err != nil {
			t.Fatal(err)
		}
		return name
	}
	other := as(admin)
	for _, tt := range []struct {
		name    string
		client  typedv1.CertificateSigningRequestInterface
		request string
		allowed bool
	}{
		{"a registrar deletes its own request", registrar1, created(registrar1, ours), true},
		{"a registrar deletes another node's request", registrar1, created(registrar2, ours), false},
		{"a registrar deletes an administrator's request to the mesh's signer", registrar1, created(other, ours), false},
		{"a registrar deletes a kubelet's request", registrar1, created(other, kubelet), false},
		{"a token without a node deletes a registrar's request", unbound, created(registrar1, ours), false},
		{"an administrator deletes a registrar's request", other, created(registrar1, ours), true},
		{"an administrator deletes a kubelet's request", other, created(other, kubelet), true},
	} {
		err := tt.client.Delete(t.Context(), tt.request, metav1.DeleteOptions{})
		if tt.allowed && err != nil || !tt.allowed && !apierrors.IsForbidden(err) {
			t.Errorf("%s: %v", tt.name, err)
		}
	}
}
