package kubernetes

import (
	"context"
	"fmt"
	"io/fs"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
)

// callTimeout limits one call to the API server.
const callTimeout = 10 * time.Second

// secret is the identity.RootStore in a Secret. Each write names the version that it
// replaces, so the API server accepts only one of two concurrent writes.
type secret struct {
	client    typedcorev1.SecretInterface
	namespace string
	now       identity.Clock
	// ctx is canceled when the lease is lost, so that nothing is written afterward.
	ctx context.Context //nolint:containedctx // RootStore has no context; this is the lease's context
	// version is the resource version that was read or written last; empty if there is no Secret.
	version string
	data    map[string][]byte
}

// Where implements identity.RootStore.
func (s *secret) Where() string { return fmt.Sprintf("Secret %s/%s", s.namespace, rootsSecret) }

// Load implements identity.RootStore.
func (s *secret) Load() (identity.Stored, error) {
	ctx, cancel := context.WithTimeout(s.ctx, callTimeout)
	defer cancel()
	got, err := s.client.Get(ctx, rootsSecret, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		s.version, s.data = "", nil
		return identity.Stored{}, fs.ErrNotExist
	}
	if err != nil {
		return identity.Stored{}, fmt.Errorf("%s: %w", s.Where(), err)
	}
	s.version, s.data = got.ResourceVersion, got.Data
	if s.data[rootsKey] == nil && s.data[companyKey] == nil {
		return identity.Stored{}, fs.ErrNotExist
	}
	return identity.Stored{Roots: s.data[rootsKey], Company: s.data[companyKey]}, nil
}

// Save implements identity.RootStore.
func (s *secret) Save(stored identity.Stored) error {
	if s.data == nil {
		s.data = map[string][]byte{}
	}
	for key, value := range map[string][]byte{rootsKey: stored.Roots, companyKey: stored.Company} {
		if s.data[key] = value; len(value) == 0 {
			delete(s.data, key)
		}
	}
	return s.write()
}

// SetAside implements identity.RootStore: it moves the data to other keys of the Secret.
func (s *secret) SetAside() (string, error) {
	var copies []string
	for _, key := range []string{rootsKey, companyKey} {
		if value, ok := s.data[key]; ok {
			aside := key + ".corrupt-" + s.now().UTC().Format("20060102T150405Z")
			s.data[aside], copies = value, append(copies, aside)
			delete(s.data, key)
		}
	}
	return strings.Join(copies, " and "), s.write()
}

func (s *secret) write() error {
	ctx, cancel := context.WithTimeout(s.ctx, callTimeout)
	defer cancel()
	object := &corev1.Secret{
		Name: rootsSecret, Namespace: s.namespace, ResourceVersion: s.version,
		Data: s.data,
	}
	var err error
	if s.version == "" {
		object, err = s.client.Create(ctx, object, metav1.CreateOptions{FieldManager: fieldManager})
	} else {
		object, err = s.client.Update(ctx, object, metav1.UpdateOptions{FieldManager: fieldManager})
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", s.Where(), err)
	}
	s.version = object.ResourceVersion
	return nil
}
