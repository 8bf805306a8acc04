package kubernetes

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/resourceversion"

	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
)

const (
	// writers is the number of concurrent writes.
	writers = 16
	// recreateRetryInterval is the time between attempts to recreate a deleted object.
	recreateRetryInterval = 10 * time.Second
)

// Services are the ImportedServices of the cluster, for the process that writes them.
type Services struct {
	client  *Client
	peers   *Peers
	log     *slog.Logger
	objects *mirror

	// saving is held while objects are written, so that an older version cannot replace a newer version. Lock
	// it before mu.
	saving sync.Mutex

	mu sync.Mutex
	// known holds the latest state of each object from a watch event or a write response, by name.
	known map[string]known
	// lost holds the objects that another client has deleted. It is nil unless Store.Keep is running.
	lost map[string]known
	// deleted is signaled when an object is added to lost.
	deleted chan struct{}
}

// known is the cached state of an ImportedService.
type known struct {
	peer, id string
	// service is the encoded service. It is nil if this process is deleting the object or has deleted it.
	service []byte
	state   string
	// owner is the UID of its FederationPeer.
	owner   types.UID
	version string
}

// NewServices returns an empty Services, which Run keeps up to date.
func NewServices(client *Client, peers *Peers, log *slog.Logger) *Services {
	s := &Services{client: client, peers: peers, log: log, known: map[string]known{}, deleted: make(chan struct{}, 1)}
	s.objects = client.newMirror(v1alpha1.ServiceResource, &v1alpha1.ImportedService{}, newVersion, s.handleEvent)
	peers.owned = true
	return s
}

// Run watches the objects until ctx is canceled.
func (s *Services) Run(ctx context.Context) { s.objects.controller.RunWithContext(ctx) }

// Await waits for the initial list. It returns an error if ctx is canceled first.
func (s *Services) Await(ctx context.Context) error { return awaitSync(ctx, s.objects) }

// handleEvent handles a watch event, which may be older than this process's last write.
func (s *Services) handleEvent(one any, gone bool) {
	o, ok := one.(*v1alpha1.ImportedService)
	if !ok {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if last, ok := s.known[o.Name]; ok && isOlder(o.ResourceVersion, last.version) {
		return
	}
	switch last := s.known[o.Name]; {
	case gone:
		if last.service != nil && s.lost != nil {
			s.lost[o.Name] = last
			trySignal(s.deleted)
		}
		delete(s.known, o.Name)
		return
	case o.DeletionTimestamp != nil: // the deletion event will follow
		return
	}
	service, err := serviceOf(o)
	if err != nil { // it is written again when the peer sends it
		s.log.Error("an ImportedService cannot be read", "name", o.Name, "error", err)
		service = []byte{}
	}
	s.recordObject(o, service)
}

// recordObject caches an object from the API server. The caller holds mu.
func (s *Services) recordObject(o *v1alpha1.ImportedService, service []byte) {
	k := known{peer: o.Spec.Peer, id: o.Spec.ID, service: service, state: o.Spec.State, version: o.ResourceVersion}
	if len(o.OwnerReferences) == 1 {
		k.owner = o.OwnerReferences[0].UID
	}
	s.known[o.Name] = k
}

// isOlder reports whether resourceVersion a is older than b.
func isOlder(a, b string) bool {
	order, err := resourceversion.CompareResourceVersion(a, b)
	return err == nil && order < 0
}

// Term returns the Store for one leadership term. ctx must be canceled when the Lease is lost, because another
// process then writes the objects.
func (s *Services) Term(ctx context.Context) *Store {
	return &Store{services: s, write: func(k known) error { return s.writeObject(ctx, k) }}
}

// Store implements federation.Store with ImportedServices.
type Store struct {
	services *Services
	write    func(k known) error
}

// Save implements federation.Store. After an error, some of the objects may have been written.
func (t *Store) Save(peer string, objects map[string][]byte) error {
	s := t.services
	owner := s.peers.objectUID(peer)
	if owner == "" {
		return fmt.Errorf("FederationPeer %s no longer exists", peer)
	}
	s.saving.Lock()
	defer s.saving.Unlock()
	var due []known
	for id, service := range objects {
		if last := t.Get(peer, id); (last == nil) != (service == nil) || !bytes.Equal(last, service) {
			due = append(due, known{peer: peer, id: id, service: service, owner: owner, state: v1alpha1.StateImported})
		} else if service == nil {
			s.forgetLost(objectName(peer, id))
		}
	}
	return t.writeAll(due)
}

// writeAll writes objects. One failure does not stop the other writes. The caller holds saving.
func (t *Store) writeAll(objects []known) error {
	var writing errgroup.Group
	writing.SetLimit(writers)
	for _, k := range objects {
		writing.Go(func() error { return t.write(k) })
	}
	return writing.Wait()
}

// SetStates writes the import state of a peer's services to their objects. states is keyed by resource ID.
func (t *Store) SetStates(peer string, states map[string]string) error {
	s := t.services
	owner := s.peers.objectUID(peer)
	s.saving.Lock()
	defer s.saving.Unlock()
	s.mu.Lock()
	var due []known
	for id, state := range states {
		if k := s.known[objectName(peer, id)]; k.service != nil && k.owner == owner && k.id == id && k.state != state {
			k.state = state
			due = append(due, k)
		}
	}
	s.mu.Unlock()
	return t.writeAll(due)
}

// Keep recreates objects that another client deletes, until ctx is canceled. The objects are the registrars'
// only source for these services, and the peer does not resend them.
func (t *Store) Keep(ctx context.Context) {
	s := t.services
	s.setLost(map[string]known{})
	defer s.setLost(nil)
	again := time.NewTicker(recreateRetryInterval)
	defer again.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.deleted:
		case <-again.C:
		}
		if err := t.recreateLost(); err != nil && ctx.Err() == nil {
			s.log.Warn("failed to recreate a deleted ImportedService; retrying", "error", err)
		}
	}
}

// recreateLost recreates the lost objects, unless their FederationPeer was deleted too.
func (t *Store) recreateLost() error {
	s := t.services
	s.saving.Lock()
	defer s.saving.Unlock()
	s.mu.Lock()
	maps.DeleteFunc(s.lost, func(_ string, k known) bool { return k.owner != s.peers.objectUID(k.peer) })
	due := slices.Collect(maps.Values(s.lost))
	s.mu.Unlock()
	return t.writeAll(due)
}

func (s *Services) setLost(lost map[string]known) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lost = lost
}

// forgetLost prevents an object from being recreated.
func (s *Services) forgetLost(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.lost, name)
}

// writeObject writes an object, or deletes it if it has no service. The caller holds saving.
func (s *Services) writeObject(ctx context.Context, k known) error {
	name := objectName(k.peer, k.id)
	if k.service == nil {
		return s.deleteObject(ctx, name)
	}
	o, err := objectOf(k)
	if err != nil {
		return err
	}
	stored := &v1alpha1.ImportedService{}
	if err := s.client.applyObject(ctx, location{resource: v1alpha1.ServiceResource, name: name}, o, stored); err != nil {
		return fmt.Errorf("write ImportedService %s: %w", name, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.lost, name)
	if last, ok := s.known[name]; !ok || !isOlder(stored.ResourceVersion, last.version) {
		s.recordObject(stored, k.service)
	}
	return nil
}

// deleteObject deletes an object.
func (s *Services) deleteObject(ctx context.Context, name string) error {
	s.mu.Lock()
	last, ok := s.known[name]
	if ok { // otherwise its deletion was already observed
		leaving := last
		leaving.service = nil
		s.known[name] = leaving
	}
	s.mu.Unlock()
	err := s.client.deleteObject(ctx, v1alpha1.ServiceResource, name)
	if err == nil || apierrors.IsNotFound(err) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if now, still := s.known[name]; still && now.service == nil {
		s.known[name] = last
	}
	return fmt.Errorf("delete ImportedService %s: %w", name, err)
}

// Get implements federation.Store. It ignores an object owned by a previous FederationPeer with the same name,
// which the garbage collector will delete.
func (t *Store) Get(peer, id string) []byte {
	owner := t.services.peers.objectUID(peer)
	t.services.mu.Lock()
	defer t.services.mu.Unlock()
	k := t.services.known[objectName(peer, id)]
	if k.owner != owner || k.peer != peer || k.id != id {
		return nil
	}
	return k.service
}

// IDs implements federation.Store.
func (t *Store) IDs(peer string) []string {
	owner := t.services.peers.objectUID(peer)
	t.services.mu.Lock()
	defer t.services.mu.Unlock()
	ids := map[string]struct{}{}
	for _, k := range t.services.known {
		if k.peer == peer && k.owner == owner && k.service != nil {
			ids[k.id] = struct{}{}
		}
	}
	return slices.Sorted(maps.Keys(ids))
}

// Peers implements federation.Store. It returns nil, because the garbage collector deletes a deleted peer's
// objects, and the objects of a peer whose newest version is refused must stay.
func (t *Store) Peers() []string { return nil }
