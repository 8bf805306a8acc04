package kubernetes_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/registrar/internal/identity/kubernetes"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
	"github.com/portolan-mesh/portolan/scripts/harness/pkitest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A new mesh waits for its company's Secret, and tells the nodes why. The signer answers a request on its ConfigMap, and
// records the trust domain, which the company's root does not name.
func TestIssuerSecret(t *testing.T) {
	r := reuseRig(t)
	r.createPod("till", "node1")
	s, err := kubernetes.NewSigner(kubernetes.SignerConfig{
		Client: r.admin, Namespace: namespace, Name: "a", Requesters: user, TrustDomain: domain, IssuerSecret: "issuer",
		Lifetime: time.Hour, Clock: time.Now, Log: slog.New(slog.DiscardHandler),
	})
	r.must(nil, err)
	ctx, cancel := context.WithTimeout(t.Context(), patient)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() {
		if err := s.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	node1 := r.newRequester(account, "node1")
	wait.Until(t, "the node knows the reason", func() bool {
		_, err := node1.Bundle(ctx)
		return strings.Contains(fmt.Sprint(err), `/issuer is refused: secrets "issuer" not found`)
	})

	data := pkitest.NewRoot(t, "root").Issue(t, "issuer").SecretData(t)
	r.must(r.admin.CoreV1().Secrets(namespace).Create(ctx, &corev1.Secret{Name: "issuer", Type: corev1.SecretTypeTLS, Data: data}, metav1.CreateOptions{}))
	bundle := r.awaitRoots(ctx, node1)
	chain, err := node1.Sign(ctx, newSignRequest(t, "node1", shopIdentity("till")))
	if err != nil || len(chain) != 2 || string(bundle.PEM()) != string(data["ca.crt"]) {
		t.Fatalf("%d certificates and the status %+v: %v", len(chain), bundle.CA, err)
	}
	if settings, err := kubernetes.ReadSettings(ctx, r.admin, namespace); err != nil || settings.TrustDomain != domain {
		t.Errorf("%+v, %v", settings, err)
	}

	request, err := json.Marshal(rotation.Submission{ID: "1", Step: rotation.Start, Revision: bundle.CA.Revision(), To: rotation.Builtin})
	r.must(nil, err)
	patch := fmt.Appendf(nil, `{"metadata": {"annotations": {%q: %q}}}`, rotation.RequestAnnotation, request)
	r.must(r.admin.CoreV1().ConfigMaps(namespace).Patch(ctx, rotation.ConfigMap, types.MergePatchType, patch, metav1.PatchOptions{}))
	wait.Until(t, "the rotation has started", func() bool {
		b := r.awaitRoots(ctx, node1)
		return b.CA.Phase == rotation.Trusting && len(b.Roots) == 2
	})
}
