package kubernetes_test

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	clientgo "k8s.io/client-go/kubernetes"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/kubernetes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
)

const (
	domain    = "aether.internal"
	namespace = "portolan-system"
	account   = "portolan-registrar"
	user      = "system:serviceaccount:" + namespace + ":" + account
	patient   = 60 * time.Second
)

// A signer answers the requests of the whole cluster, so the tests that share this server run
// serially.
var shared apiservertest.Shared

func TestMain(m *testing.M) {
	defer shared.Close()
	m.Run()
}

// rig is an API server with registrars that may request certificates.
type rig struct {
	t      *testing.T
	server *apiservertest.Server
	admin  clientgo.Interface
}

// reuseRig returns the shared server without the objects of earlier tests. The test must not be
// parallel.
func reuseRig(t *testing.T) *rig {
	t.Helper()
	r := newRig(t, shared.Server(t))
	ctx, now, all := t.Context(), metav1.DeleteOptions{GracePeriodSeconds: new(int64)}, metav1.ListOptions{}
	r.must(nil, errors.Join(
		r.admin.CoreV1().Pods("shop").DeleteCollection(ctx, now, all),
		r.admin.CoreV1().Pods("kube-system").DeleteCollection(ctx, now, all),
		r.admin.CoreV1().Secrets(namespace).DeleteCollection(ctx, now, all),
		r.admin.CoreV1().ConfigMaps(namespace).DeleteCollection(ctx, now, all),
		r.admin.CoordinationV1().Leases(namespace).DeleteCollection(ctx, now, all),
		r.admin.CertificatesV1().CertificateSigningRequests().DeleteCollection(ctx, now, all),
	))
	return r
}

func newRig(t *testing.T, server *apiservertest.Server) *rig {
	t.Helper()
	r := &rig{t: t, server: server, admin: clientgo.NewForConfigOrDie(server.Admin())}
	server.PodAccount(t, namespace, account, "node1") // also creates the namespace
	role := &rbacv1.ClusterRole{Name: account, Rules: []rbacv1.PolicyRule{
		{APIGroups: []string{"certificates.k8s.io"}, Resources: []string{"certificatesigningrequests"}, Verbs: []string{"create", "list", "watch", "delete"}},
		{APIGroups: []string{""}, Resources: []string{"configmaps"}, ResourceNames: []string{"portolan-roots"}, Verbs: []string{"get"}},
	}}
	r.mustExist(r.admin.RbacV1().ClusterRoles().Create(t.Context(), role, metav1.CreateOptions{}))
	r.mustExist(r.admin.RbacV1().ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
		Name:    account,
		RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: account},
		Subjects: []rbacv1.Subject{
			{Kind: "ServiceAccount", Namespace: namespace, Name: account},
			{Kind: "ServiceAccount", Namespace: namespace, Name: "intruder"},
			{Kind: "ServiceAccount", Namespace: namespace, Name: "portolan-federation"},
		},
	}, metav1.CreateOptions{}))
	r.mustExist(r.admin.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{Name: "shop"}, metav1.CreateOptions{}))
	return r
}

func (r *rig) must(_ any, err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// mustExist takes the result of a create request, and accepts an object that an earlier test created.
func (r *rig) mustExist(_ any, err error) {
	r.t.Helper()
	if !apierrors.IsAlreadyExists(err) {
		r.must(nil, err)
	}
}

// createPod creates a pod of an account of namespace shop on a node.
func (r *rig) createPod(account, node string) {
	r.t.Helper()
	r.podOf("shop", account, node, nil)
}

// podOf creates a pod of an account on a node; edit may change the pod first.
func (r *rig) podOf(namespace, account, node string, edit func(*corev1.PodSpec)) {
	r.t.Helper()
	r.mustExist(r.admin.CoreV1().ServiceAccounts(namespace).Create(r.t.Context(), &corev1.ServiceAccount{Name: account}, metav1.CreateOptions{}))
	p := &corev1.Pod{
		Name: account + "-" + node,
		Spec: corev1.PodSpec{NodeName: node, ServiceAccountName: account, Containers: []corev1.Container{{Name: "app", Image: "app"}}},
	}
	if edit != nil {
		edit(&p.Spec)
	}
	r.must(r.admin.CoreV1().Pods(namespace).Create(r.t.Context(), p, metav1.CreateOptions{}))
}

// newSigner returns a Signer for a trust domain.
func (r *rig) newSigner(name, domain string) *kubernetes.Signer {
	r.t.Helper()
	s, err := kubernetes.NewSigner(kubernetes.SignerConfig{
		Client: r.admin, Namespace: namespace, Name: name, Requesters: user, Sessions: "system:serviceaccount:" + namespace + ":portolan-federation", TrustDomain: domain, Bypass: []string{"kube-system"},
		Lifetime: time.Hour, Clock: time.Now, Log: slog.New(slog.DiscardHandler), SessionHosts: []string{"federation.example", "203.0.113.11"},
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return s
}

// startSigner runs a Signer until stop or the end of the test.
func (r *rig) startSigner(name string) (stop func()) {
	r.t.Helper()
	s := r.newSigner(name, domain)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			r.t.Errorf("signer %s: %v", name, err)
		}
	})
	r.t.Cleanup(stop)
	return stop
}

// newRequester returns the Requester of a registrar on a node.
func (r *rig) newRequester(account, node string) *kubernetes.Requester {
	r.t.Helper()
	return r.requesterOf(domain, account, node)
}

// requesterOf returns a Requester for a trust domain.
func (r *rig) requesterOf(domain, account, node string) *kubernetes.Requester {
	r.t.Helper()
	q, err := kubernetes.NewRequester(kubernetes.RequesterConfig{
		Client: clientgo.NewForConfigOrDie(r.server.PodAccount(r.t, namespace, account, node)), Namespace: namespace, TrustDomain: domain,
		Saved: identity.NewBundleFile(r.t.TempDir()), Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return q
}

func newSignRequest(t *testing.T, node string, id model.Identity, hostnames ...string) identity.SignRequest {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	uri, err := url.Parse(id.SPIFFE())
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{URIs: []*url.URL{uri}, DNSNames: hostnames}, key)
	if err != nil {
		t.Fatal(err)
	}
	return identity.SignRequest{Node: node, Identity: id, CSR: der}
}

func shopIdentity(account string) model.Identity { return newIdentity("shop", account) }

func newIdentity(namespace, account string) model.Identity {
	return model.Identity{TrustDomain: domain, Namespace: namespace, Account: account}
}

// awaitRoots waits until there are roots.
func (r *rig) awaitRoots(ctx context.Context, q *kubernetes.Requester) identity.Bundle {
	r.t.Helper()
	for {
		b, err := q.Bundle(ctx)
		if err == nil {
			return b
		}
		select {
		case <-ctx.Done():
			r.t.Fatalf("no roots: %v", err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func verifyChain(t *testing.T, chain [][]byte, b identity.Bundle, id model.Identity) {
	t.Helper()
	leaf, err := x509.ParseCertificate(chain[0])
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	for _, root := range b.Roots {
		pool.AddCert(root)
	}
	if _, err := leaf.Verify(x509.VerifyOptions{Roots: pool, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err != nil {
		t.Errorf("certificate of %s: %v", id.SPIFFE(), err)
	}
	if len(leaf.URIs) != 1 || leaf.URIs[0].String() != id.SPIFFE() {
		t.Errorf("certificate names %v, want %s", leaf.URIs, id.SPIFFE())
	}
	want := "[] []"
	if id == newIdentity(namespace, "portolan-federation") {
		want = "[federation.example] [203.0.113.11]"
	}
	if got := fmt.Sprint(leaf.DNSNames, leaf.IPAddresses); got != want {
		t.Errorf("certificate of %s has the hosts %s, want %s", id.SPIFFE(), got, want)
	}
}

// A node gets certificates only for the accounts that run on it, and only registrars get
// any. Answered requests are removed.
func TestSign(t *testing.T) {
	r := reuseRig(t)
	ctx, cancel := context.WithTimeout(t.Context(), patient)
	defer cancel()
	r.createPod("till", "node1")
	r.createPod("stock", "node2")
	r.podOf("kube-system", "dns", "node1", nil)
	r.podOf("shop", "agent", "node1", func(s *corev1.PodSpec) { s.HostNetwork = true })
	r.startSigner("a")
	node1, intruder := r.newRequester(account, "node1"), r.newRequester("intruder", "node1")
	bundle := r.awaitRoots(ctx, node1)
	chain, err := node1.Sign(ctx, newSignRequest(t, "node1", shopIdentity("till")))
	if err != nil {
		t.Fatal(err)
	}
	verifyChain(t, chain, bundle, shopIdentity("till"))

	// The federation process gets the session certificate and no other.
	sessions, session := r.newRequester("portolan-federation", "node1"), newIdentity("portolan-system", "portolan-federation")
	if chain, err = sessions.Sign(ctx, newSignRequest(t, "node1", session)); err != nil {
		t.Fatal(err)
	}
	verifyChain(t, chain, bundle, session)
	if _, err := sessions.Sign(ctx, newSignRequest(t, "node1", session, "bank.example")); !errors.Is(err, identity.ErrRefused) {
		t.Errorf("a hostname that the requester chose: %v, want a refusal", err)
	}

	foreign := shopIdentity("till")
	foreign.TrustDomain = "elsewhere.example"
	denied := []struct {
		name string
		by   *kubernetes.Requester
		id   model.Identity
		want string
	}{
		{"an account of another node", node1, shopIdentity("stock"), "no pod of account shop/stock with its own network namespace runs on node node1"},
		{"an account that runs nowhere", node1, shopIdentity("unused"), "no pod of account shop/unused with its own network namespace runs on node node1"},
		{"an account on the node's network", node1, shopIdentity("agent"), "no pod of account shop/agent with its own network namespace runs on node node1"},
		{"an account of a bypassed namespace", node1, newIdentity("kube-system", "dns"), "pods of namespace kube-system never join the mesh (setting bypassNamespaces, "},
		{"another trust domain", node1, foreign, "is not a workload of trust domain"},
		{"a registrar for sessions", node1, session, "the federation session certificate is reserved for"},
		{"a pod's account for the sessions", sessions, shopIdentity("till"), "the federation session certificate is reserved for"},
		{"not a registrar", intruder, shopIdentity("till"), "may not request certificates"},
	}
	for _, d := range denied {
		// The node that the request itself names does not count.
		if _, err := d.by.Sign(ctx, newSignRequest(t, "node2", d.id)); !errors.Is(err, identity.ErrRefused) || !strings.Contains(err.Error(), d.want) {
			t.Errorf("%s: %v, want a refusal with %q", d.name, err, d.want)
		}
	}
	left, err := r.admin.CertificatesV1().CertificateSigningRequests().List(ctx, metav1.ListOptions{})
	if err != nil || len(left.Items) != 0 {
		t.Errorf("%d requests left, %v", len(left.Items), err)
	}
}

// A static pod gets a certificate too: its mirror names no account, so it has the default
// account of its namespace.
func TestSignStaticPod(t *testing.T) {
	r := reuseRig(t)
	ctx, cancel := context.WithTimeout(t.Context(), patient)
	defer cancel()
	r.must(r.admin.CoreV1().Pods("shop").Create(ctx, &corev1.Pod{
		Name: "fixed-node1", Annotations: map[string]string{corev1.MirrorPodAnnotationKey: "0123456789abcdef"},
		Spec: corev1.PodSpec{NodeName: "node1", Containers: []corev1.Container{{Name: "app", Image: "app"}}},
	}, metav1.CreateOptions{}))
	r.startSigner("a")
	node1, node2 := r.newRequester(account, "node1"), r.newRequester(account, "node2")
	bundle := r.awaitRoots(ctx, node1)
	chain, err := node1.Sign(ctx, newSignRequest(t, "node1", shopIdentity("default")))
	if err != nil {
		t.Fatal(err)
	}
	verifyChain(t, chain, bundle, shopIdentity("default"))
	if _, err := node2.Sign(ctx, newSignRequest(t, "node2", shopIdentity("default"))); !errors.Is(err, identity.ErrRefused) {
		t.Errorf("on another node: %v", err)
	}
}

// Signers that start at the same time create one root. When the active signer exits, another signer continues
// with the same root.
func TestManySigners(t *testing.T) {
	r := reuseRig(t)
	ctx, cancel := context.WithTimeout(t.Context(), patient)
	defer cancel()
	r.createPod("till", "node1")
	stops := map[string]func(){}
	for _, name := range []string{"a", "b", "c"} {
		stops[name] = r.startSigner(name)
	}
	node1 := r.newRequester(account, "node1")
	first := r.awaitRoots(ctx, node1)
	stops[r.leaseHolder(ctx)]()
	chain, err := node1.Sign(ctx, newSignRequest(t, "node1", shopIdentity("till")))
	if err != nil {
		t.Fatal(err)
	}
	again := r.awaitRoots(ctx, node1)
	if !again.Equal(first) || len(again.Roots) != 1 {
		t.Errorf("roots changed with the signer: %d, then %d", len(first.Roots), len(again.Roots))
	}
	verifyChain(t, chain, first, shopIdentity("till"))
}

// leaseHolder waits until a signer holds the Lease.
func (r *rig) leaseHolder(ctx context.Context) string {
	r.t.Helper()
	w, err := r.admin.CoordinationV1().Leases(namespace).Watch(ctx, metav1.ListOptions{})
	if err != nil {
		r.t.Fatal(err)
	}
	defer w.Stop()
	for e := range w.ResultChan() {
		l, ok := e.Object.(*coordinationv1.Lease)
		if ok && e.Type != watch.Deleted && l.Spec.HolderIdentity != nil && *l.Spec.HolderIdentity != "" {
			return *l.Spec.HolderIdentity
		}
	}
	r.t.Fatal("no signer holds the Lease")
	return ""
}

// Without the API server a node has the roots that it saved last, and gets no certificate.
func TestWithoutAPIServer(t *testing.T) {
	t.Parallel()
	r := newRig(t, apiservertest.Start(t))
	ctx, cancel := context.WithTimeout(t.Context(), patient)
	defer cancel()
	stop := r.startSigner("a")
	node1 := r.newRequester(account, "node1")
	before := r.awaitRoots(ctx, node1)
	stop()
	r.server.Pause(t) // the API server hangs: the saved roots are returned long before the caller's timeout
	if b, err := node1.Bundle(ctx); err != nil || !b.Equal(before) || ctx.Err() != nil {
		t.Errorf("roots with an API server that hangs: %v, %v", err, ctx.Err())
	}
	r.server.Stop(t)
	if b, err := node1.Bundle(ctx); err != nil || !b.Equal(before) {
		t.Errorf("roots without the API server: %v", err)
	}
	if _, err := node1.Sign(ctx, newSignRequest(t, "node1", shopIdentity("till"))); err == nil || errors.Is(err, identity.ErrRefused) {
		t.Errorf("certificate without the API server: %v, want an error that is no refusal", err)
	}
}

// After a wrong edit of the ConfigMap, every node that has had the roots keeps them, even after a restart.
// The next signer corrects the ConfigMap.
func TestRootsEdited(t *testing.T) {
	r := reuseRig(t)
	ctx, cancel := context.WithTimeout(t.Context(), patient)
	defer cancel()
	stop := r.startSigner("a")
	node1, fresh := r.newRequester(account, "node1"), r.newRequester(account, "node2")
	before := r.awaitRoots(ctx, node1)
	stop()
	maps := r.admin.CoreV1().ConfigMaps(namespace)
	for name, data := range map[string]map[string]string{
		"emptied": {}, "no PEM": {"roots.pem": "none"}, "another key": {"ca.pem": "x"},
		"damaged": {"roots.pem": "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"},
	} {
		m, err := maps.Get(ctx, "portolan-roots", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		m.Data = data
		r.must(maps.Update(ctx, m, metav1.UpdateOptions{}))
		if b, err := node1.Bundle(ctx); err != nil || !b.Equal(before) {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := fresh.Bundle(ctx); err == nil || !strings.Contains(err.Error(), "ConfigMap "+namespace+"/portolan-roots, which `registrar signer` writes: ") {
			t.Errorf("%s, on a node without saved roots: %v", name, err)
		}
	}
	r.startSigner("b")
	if b := r.awaitRoots(ctx, fresh); !b.Equal(before) {
		t.Error("the next signer publishes other roots")
	}
}

// If the Secret with the roots is deleted or damaged, the signer that has the roots restores them before the
// next signer could create new roots.
func TestSecretRestored(t *testing.T) {
	r := reuseRig(t)
	ctx, cancel := context.WithTimeout(t.Context(), patient)
	defer cancel()
	stop := r.startSigner("a")
	node1 := r.newRequester(account, "node1")
	before := r.awaitRoots(ctx, node1)
	stop()
	secrets := r.admin.CoreV1().Secrets(namespace)
	good, err := secrets.Get(ctx, "portolan-ca", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for name, hand := range map[string]func(){
		"deleted": func() { r.must(nil, secrets.Delete(ctx, good.Name, metav1.DeleteOptions{})) },
		"emptied": func() {
			r.must(secrets.Patch(ctx, good.Name, types.MergePatchType, []byte(`{"data":{"ca.pem":null}}`), metav1.PatchOptions{}))
		},
		"garbage": func() {
			r.must(secrets.Patch(ctx, good.Name, types.MergePatchType, []byte(`{"stringData":{"ca.pem":"none"}}`), metav1.PatchOptions{}))
		},
		"labelled": func() {
			r.must(secrets.Patch(ctx, good.Name, types.MergePatchType, []byte(`{"metadata":{"labels":{"team":"a"}}}`), metav1.PatchOptions{}))
		},
	} {
		ca, err := kubernetes.OpenCA(ctx, r.admin, namespace, domain)
		if err != nil {
			t.Fatal(err)
		}
		hand()
		if b, err := ca.Bundle(ctx); err != nil || !b.Equal(before) {
			t.Errorf("%s: roots of the signer: %v", name, err)
		}
		now, err := secrets.Get(ctx, good.Name, metav1.GetOptions{})
		if err != nil || !bytes.Equal(now.Data["ca.pem"], good.Data["ca.pem"]) {
			t.Errorf("%s: the Secret is not restored: %v", name, err)
		}
	}
}

// After a change of the trust domain, the errors of the signer and of every node name the Secret with the
// former root and the fix. Once the fix is applied, there are roots again.
func TestTrustDomainChanges(t *testing.T) {
	r := reuseRig(t)
	ctx, cancel := context.WithTimeout(t.Context(), patient)
	defer cancel()
	stop := r.startSigner("a")
	r.awaitRoots(ctx, r.newRequester(account, "node1"))
	stop()

	const changed = "two.corp"
	where := "Secret " + namespace + "/portolan-ca"
	if err := r.newSigner("b", changed).Run(ctx); err == nil || !strings.Contains(err.Error(), where+" holds the root of spiffe://"+domain) {
		t.Errorf("the signer's error is %v", err)
	}
	node1 := r.requesterOf(changed, account, "node1")
	if _, err := node1.Bundle(ctx); err == nil || !strings.Contains(err.Error(), "restore the previous trust domain, or delete "+where) {
		t.Errorf("a node's error is %v", err)
	}
	if err := r.admin.CoreV1().Secrets(namespace).Delete(ctx, "portolan-ca", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	running, end := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- r.newSigner("c", changed).Run(running) }()
	if b := r.awaitRoots(ctx, node1); b.TrustDomain != changed {
		t.Errorf("roots of %s", b.TrustDomain)
	}
	end()
	if err := <-done; err != nil {
		t.Errorf("the signer ended with %v", err)
	}
}
