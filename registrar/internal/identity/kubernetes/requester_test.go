package kubernetes_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/kubernetes"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
	"github.com/portolan-mesh/portolan/scripts/harness/pkitest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// fullDisk is a BundleStore that keeps its old roots.
type fullDisk struct{ old identity.Bundle }

func (d fullDisk) Load(string) (identity.Bundle, error) { return d.old, nil }
func (fullDisk) Save(identity.Bundle) error             { return errors.New("disk full") }

// A node that cannot save the new roots does not return to the saved roots when the ConfigMap is unavailable, and does
// not report the last known roots as current.
func TestUnsavedRoots(t *testing.T) {
	r := reuseRig(t)
	ctx, cancel := context.WithTimeout(t.Context(), patient)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	log, maps := slog.New(slog.DiscardHandler), r.admin.CoreV1().ConfigMaps(namespace)
	old, err := identity.ParseBundle(domain, pkitest.NewRoot(t, "old").PEM())
	r.must(nil, err)
	requester, err := kubernetes.NewRequester(kubernetes.RequesterConfig{Client: r.admin, Namespace: namespace, TrustDomain: domain, Saved: fullDisk{old}, Log: log})
	r.must(nil, err)
	m, err := identity.NewManager(identity.ManagerConfig{Node: "node1", Signer: requester, Log: log})
	r.must(nil, err)
	running.Go(func() { _ = m.Run(ctx) })
	current := string(pkitest.NewRoot(t, "new").PEM())
	r.must(maps.Create(ctx, &corev1.ConfigMap{Name: rotation.ConfigMap, Data: map[string]string{"roots.pem": current}}, metav1.CreateOptions{}))
	wait.Until(t, "the node has the new root", func() bool { return m.Refresh(ctx) == nil && string(m.Bundle().PEM()) == current })

	r.must(nil, maps.Delete(ctx, rotation.ConfigMap, metav1.DeleteOptions{}))
	if _, err := m.ReportProgress(ctx); err == nil || !strings.Contains(err.Error(), "cannot read the current roots") {
		t.Errorf("the progress has the error %v", err)
	}
	if b := m.Bundle(); string(b.PEM()) != current {
		t.Errorf("the node trusts %s", b.Roots[0].Subject)
	}
}
