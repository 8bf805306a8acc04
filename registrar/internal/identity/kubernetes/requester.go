package kubernetes

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	typedv1 "k8s.io/client-go/kubernetes/typed/certificates/v1"
	"k8s.io/client-go/tools/cache"
	toolswatch "k8s.io/client-go/tools/watch"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
)

// RequesterConfig configures a Requester.
type RequesterConfig struct {
	Client kubernetes.Interface
	// Namespace is the mesh's namespace, which contains the ConfigMap with the roots.
	Namespace string
	// TrustDomain is the mesh's trust domain.
	TrustDomain string
	// Saved persists the last roots across restarts, so that a node that cannot reach the API server keeps
	// using its certificates.
	Saved identity.BundleStore
	Log   *slog.Logger
}

// Requester is the identity.Signer of a node: it sends requests to the cluster's Signer. It
// is safe for concurrent use.
type Requester struct {
	cfg RequesterConfig
	// fetched holds the last roots from the ConfigMap. The saved roots are older if saving has failed.
	fetched atomic.Pointer[identity.Bundle]
}

// NewRequester returns a Requester; it sends nothing yet.
func NewRequester(cfg RequesterConfig) (*Requester, error) {
	if cfg.Client == nil || cfg.Namespace == "" || cfg.TrustDomain == "" || cfg.Saved == nil || cfg.Log == nil {
		return nil, errors.New("certificate requester: Client, Namespace, TrustDomain, Saved and Log must be set")
	}
	return &Requester{cfg: cfg}, nil
}

// cleanupTimeout limits the deletion of a finished request. The cluster removes leftovers after an hour.
const cleanupTimeout = 5 * time.Second

// rootsTimeout limits the request for the roots. A registrar that starts while the API server is unresponsive
// continues with the saved roots.
const rootsTimeout = 2 * time.Second

// Sign implements identity.Signer: it creates a CertificateSigningRequest, waits for its
// certificate and removes it. A denial is identity.ErrRefused.
func (r *Requester) Sign(ctx context.Context, req identity.SignRequest) ([][]byte, error) {
	requests := r.cfg.Client.CertificatesV1().CertificateSigningRequests()
	made, err := requests.Create(ctx, &certificatesv1.CertificateSigningRequest{
		GenerateName: "portolan-" + req.Node + "-",
		Spec: certificatesv1.CertificateSigningRequestSpec{
			Request:    pem.EncodeToMemory(&pem.Block{Type: pemRequest, Bytes: req.CSR}),
			SignerName: signerName,
			Usages:     []certificatesv1.KeyUsage{certificatesv1.UsageDigitalSignature, certificatesv1.UsageClientAuth, certificatesv1.UsageServerAuth},
		},
	}, metav1.CreateOptions{FieldManager: fieldManager})
	if err != nil {
		return nil, fmt.Errorf("request the certificate of %s: %w", req.Identity.SPIFFE(), err)
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		if err := requests.Delete(ctx, made.Name, metav1.DeleteOptions{}); err != nil {
			r.cfg.Log.Debug("cannot delete a finished certificate request", "name", made.Name, "error", err)
		}
	}()
	answered, err := awaitResult(ctx, requests, made)
	if err != nil {
		return nil, fmt.Errorf("certificate of %s: request %s got no response; is `registrar signer` running? %w", req.Identity.SPIFFE(), made.Name, err)
	}
	return chainOf(answered)
}

// errDeleted means that the request was deleted before it was answered.
var errDeleted = errors.New("the request was deleted")

// awaitResult waits until a request is signed, denied or failed. One watch from the request's resource
// version is normally enough. If the watch breaks, for example because the API server restarts, it falls back
// to list and watch.
func awaitResult(ctx context.Context, requests typedv1.CertificateSigningRequestInterface, made *certificatesv1.CertificateSigningRequest) (*certificatesv1.CertificateSigningRequest, error) {
	this := fields.OneTermEqualSelector("metadata.name", made.Name).String()
	var event *watch.Event
	w, err := requests.Watch(ctx, metav1.ListOptions{FieldSelector: this, ResourceVersion: made.ResourceVersion})
	if err == nil {
		event, err = toolswatch.UntilWithoutRetry(ctx, w, isResultEvent)
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, errDeleted) {
		event, err = toolswatch.UntilWithSync(ctx, &cache.ListWatch{
			ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
				o.FieldSelector = this
				return requests.List(ctx, o)
			},
			WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
				o.FieldSelector = this
				return requests.Watch(ctx, o)
			},
		}, &certificatesv1.CertificateSigningRequest{}, nil, isResultEvent)
	}
	if err != nil {
		return nil, err
	}
	csr, ok := event.Object.(*certificatesv1.CertificateSigningRequest)
	if !ok {
		return nil, fmt.Errorf("the API server returned a %T", event.Object)
	}
	return csr, nil
}

// isResultEvent reports whether a watch event shows that the request is finished.
func isResultEvent(e watch.Event) (bool, error) {
	switch e.Type {
	case watch.Deleted:
		return false, errDeleted
	case watch.Error:
		return false, apierrors.FromObject(e.Object)
	case watch.Added, watch.Modified, watch.Bookmark:
	}
	csr, ok := e.Object.(*certificatesv1.CertificateSigningRequest)
	return ok && isFinished(csr), nil
}

func findCondition(csr *certificatesv1.CertificateSigningRequest, kind certificatesv1.RequestConditionType) (certificatesv1.CertificateSigningRequestCondition, bool) {
	for _, c := range csr.Status.Conditions {
		if c.Type == kind {
			return c, true
		}
	}
	return certificatesv1.CertificateSigningRequestCondition{}, false
}

func isFinished(csr *certificatesv1.CertificateSigningRequest) bool {
	_, denied := findCondition(csr, certificatesv1.CertificateDenied)
	_, failed := findCondition(csr, certificatesv1.CertificateFailed)
	return denied || failed || len(csr.Status.Certificate) > 0
}

// chainOf returns the certificate chain of a finished request.
func chainOf(csr *certificatesv1.CertificateSigningRequest) ([][]byte, error) {
	if c, ok := findCondition(csr, certificatesv1.CertificateDenied); ok {
		return nil, fmt.Errorf("%w: %s: %s", identity.ErrRefused, c.Reason, c.Message)
	}
	if c, ok := findCondition(csr, certificatesv1.CertificateFailed); ok {
		return nil, fmt.Errorf("the signer failed: %s: %s", c.Reason, c.Message)
	}
	var chain [][]byte
	for rest := csr.Status.Certificate; ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
		if block.Type == pemCertificate {
			chain = append(chain, block.Bytes)
		}
	}
	if len(chain) == 0 {
		return nil, errors.New("the signer's response has no certificate")
	}
	return chain, nil
}

// Bundle implements identity.Signer by returning the roots in the ConfigMap. It returns the last known roots if
// the API server is unavailable or the ConfigMap is invalid, for example after an edit.
func (r *Requester) Bundle(ctx context.Context) (identity.Bundle, error) {
	asking, cancel := context.WithTimeout(ctx, rootsTimeout)
	defer cancel()
	m, err := r.cfg.Client.CoreV1().ConfigMaps(r.cfg.Namespace).Get(asking, bundleConfigMap, metav1.GetOptions{})
	if err == nil {
		var b identity.Bundle
		if b, err = r.parseAndSaveRoots(m); err == nil || errors.Is(err, identity.ErrTrustDomain) {
			return b, err
		}
	}
	err = fmt.Errorf("ConfigMap %s/%s, which `registrar signer` writes: %w", r.cfg.Namespace, bundleConfigMap, err)
	known, loadErr := r.loadKnownRoots()
	if loadErr != nil {
		return identity.Bundle{}, errors.Join(err, loadErr)
	}
	r.cfg.Log.Warn("cannot fetch the roots; using the saved roots", "error", err)
	return identity.Bundle{TrustDomain: known.TrustDomain, Roots: known.Roots, Stale: err}, nil
}

func (r *Requester) loadKnownRoots() (identity.Bundle, error) {
	if b := r.fetched.Load(); b != nil {
		return *b, nil
	}
	return r.cfg.Saved.Load(r.cfg.TrustDomain)
}

func (r *Requester) parseAndSaveRoots(m *corev1.ConfigMap) (identity.Bundle, error) {
	b, err := identity.ParseBundle(r.cfg.TrustDomain, []byte(m.Data[bundleKey]))
	if errors.Is(err, identity.ErrTrustDomain) {
		// The signer never replaces such a root by itself, because that cannot be undone.
		return identity.Bundle{}, fmt.Errorf("ConfigMap %s/%s: %w; restore the previous trust domain, or delete Secret %s/%s: `registrar signer` then creates a root for the new trust domain and every certificate is reissued",
			m.Namespace, m.Name, err, r.cfg.Namespace, rootsSecret)
	}
	var status rotation.Status
	if json.Unmarshal([]byte(m.Data[rotation.StatusKey]), &status) == nil { // a stored ConfigMap may have none
		b.CA = status
	}
	if err != nil {
		return identity.Bundle{}, errors.New(strings.Join(append([]string{err.Error()}, status.Refusals...), ": "))
	}
	r.fetched.Store(&b)
	if err := r.cfg.Saved.Save(b); err != nil {
		r.cfg.Log.Error("cannot save the roots", "hint", "a restart while the API server is unavailable would leave the node with older roots, or none", "error", err)
	}
	return b, nil
}

var _ identity.Signer = (*Requester)(nil)
