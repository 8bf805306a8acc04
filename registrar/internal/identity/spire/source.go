package spire

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	delegatedidentityv1 "github.com/spiffe/spire-api-sdk/proto/spire/api/agent/delegatedidentity/v1"
	"github.com/spiffe/spire-api-sdk/proto/spire/api/types"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// defaultEntryTimeout is a little longer than an agent needs to receive a new entry; the agent polls its
	// server every 5 seconds.
	defaultEntryTimeout = 6 * time.Second
	// The delay between attempts to reach the agent doubles from minRetryDelay to maxRetryDelay, with jitter.
	minRetryDelay = 200 * time.Millisecond
	maxRetryDelay = 5 * time.Second
)

// Config configures a Source.
type Config struct {
	// Socket is the path of the agent's admin socket.
	Socket string
	// TrustDomain is the mesh's trust domain, which must match the agent's.
	TrustDomain string
	Selectors   Selectors
	// EntryTimeout is how long a new identity waits for its registration entry before it is refused; 0 means
	// 6 s.
	EntryTimeout time.Duration
	// Saved persists the last roots across restarts, so that a node whose agent is unavailable continues with
	// its certificates.
	Saved identity.BundleStore
	Log   *slog.Logger
}

// Source is the identity.Pusher that gets everything from the agent: one stream for
// the roots and one for each followed identity, over one connection.
type Source struct {
	cfg    Config
	td     spiffeid.TrustDomain
	conn   *grpc.ClientConn
	client delegatedidentityv1.DelegatedIdentityClient
	roots  latest[identity.Bundle]
	// streams are the goroutines of subscriptions.
	streams sync.WaitGroup

	// mu guards the fields below. It is not held while changed is called.
	mu            sync.Mutex
	subscriptions map[model.Identity]*subscription
	changed       func(model.Identity) // nil until Run
	stopped       bool                 // Run has returned
}

// subscription is what the agent has sent for one identity.
type subscription struct {
	svid latest[identity.Credential]
	// entryDeadline is when to stop waiting for a missing registration entry.
	entryDeadline time.Time
	cancel        context.CancelFunc
}

// New returns a Source. It connects to the agent when the first identity is followed
// or Run is called.
func New(cfg Config) (*Source, error) {
	if cfg.Socket == "" || len(cfg.Selectors.templates) == 0 || cfg.Saved == nil || cfg.Log == nil {
		return nil, errors.New("SPIRE: Socket, Selectors, Saved and Log must be set")
	}
	if cfg.EntryTimeout == 0 {
		cfg.EntryTimeout = defaultEntryTimeout
	}
	td, err := spiffeid.TrustDomainFromString(cfg.TrustDomain)
	if err != nil || td.Name() != cfg.TrustDomain {
		return nil, fmt.Errorf("trust domain %q is not a lower-case domain name", cfg.TrustDomain)
	}
	conn, err := grpc.NewClient("unix:"+cfg.Socket,
		grpc.WithTransportCredentials(insecure.NewCredentials()), // the agent identifies the registrar by the socket
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: minRetryDelay, Multiplier: 1.6, Jitter: 0.2, MaxDelay: maxRetryDelay},
			MinConnectTimeout: maxRetryDelay,
		}))
	if err != nil {
		return nil, fmt.Errorf("SPIRE agent's admin socket %s: %w", cfg.Socket, err)
	}
	return &Source{
		cfg: cfg, td: td, conn: conn, client: delegatedidentityv1.NewDelegatedIdentityClient(conn),
		subscriptions: map[model.Identity]*subscription{},
	}, nil
}

// Run implements identity.Pusher.
func (s *Source) Run(ctx context.Context, changed func(model.Identity), bundle func()) error {
	s.mu.Lock()
	s.changed = changed
	early := make([]model.Identity, 0, len(s.subscriptions))
	for id := range s.subscriptions {
		early = append(early, id)
	}
	s.mu.Unlock()
	for _, id := range early {
		changed(id)
	}
	s.followRoots(ctx, bundle)

	s.mu.Lock()
	s.stopped = true
	for _, sub := range s.subscriptions {
		sub.cancel()
	}
	s.mu.Unlock()
	s.streams.Wait()
	if err := s.conn.Close(); err != nil {
		s.cfg.Log.Warn("connection to the SPIRE agent was not closed cleanly", "error", err)
	}
	return nil
}

// Follow implements identity.Pusher.
func (s *Source) Follow(id model.Identity) {
	ctx, cancel := context.WithCancel(context.Background())
	sub := &subscription{entryDeadline: time.Now().Add(s.cfg.EntryTimeout), cancel: cancel}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.subscriptions[id] = sub
	if s.stopped {
		cancel()
		sub.svid.setUnavailable(errors.New("the registrar is stopping"))
		return
	}
	s.streams.Go(func() { s.followSVID(ctx, id, sub) })
}

// Release implements identity.Pusher.
func (s *Source) Release(id model.Identity) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sub, ok := s.subscriptions[id]; ok {
		sub.cancel()
		delete(s.subscriptions, id)
	}
}

// Issue implements identity.Source. It returns the agent's last certificate. An
// identity without a registration entry is identity.ErrRefused.
func (s *Source) Issue(ctx context.Context, id model.Identity) (identity.Credential, error) {
	s.mu.Lock()
	sub, ok := s.subscriptions[id]
	s.mu.Unlock()
	if !ok {
		return identity.Credential{}, fmt.Errorf("SPIRE: %s is not followed", id.SPIFFE())
	}
	return sub.svid.await(ctx, sub.entryDeadline)
}

// Bundle implements identity.Source. It returns the agent's last roots. If the agent has been unavailable
// since the start, it returns the saved roots.
func (s *Source) Bundle(ctx context.Context) (identity.Bundle, error) {
	b, err := s.roots.await(ctx, time.Now())
	if err == nil {
		return b, nil
	}
	saved, loadErr := s.cfg.Saved.Load(s.cfg.TrustDomain)
	if loadErr != nil {
		return identity.Bundle{}, errors.Join(err, loadErr)
	}
	s.cfg.Log.Warn("cannot fetch the roots; using the saved roots", "error", err)
	return saved, nil
}

// followSVID maintains the subscription of one identity until ctx is canceled.
func (s *Source) followSVID(ctx context.Context, id model.Identity, sub *subscription) {
	selectors := s.cfg.Selectors.forIdentity(id)
	s.retryStream(ctx, func(progress func()) error {
		stream, err := s.client.SubscribeToX509SVIDs(ctx, &delegatedidentityv1.SubscribeToX509SVIDsRequest{Selectors: selectors})
		for err == nil {
			var got *delegatedidentityv1.SubscribeToX509SVIDsResponse
			if got, err = stream.Recv(); err == nil {
				progress()
				s.storeSVID(id, sub, selectors, got.GetX509Svids())
			}
		}
		return err
	}, func(err error) { sub.svid.setUnavailable(err) })
}

// storeSVID stores what the agent sent for a subscription.
func (s *Source) storeSVID(id model.Identity, sub *subscription, selectors []*types.Selector, list []*delegatedidentityv1.X509SVIDWithKey) {
	got, err := selectCredential(id, selectors, list)
	if err != nil {
		sub.svid.setRefused(err)
	} else {
		sub.svid.set(got)
	}
	s.mu.Lock()
	changed := s.changed
	s.mu.Unlock()
	if changed != nil {
		changed(id)
	}
}

// followRoots maintains the roots until ctx is canceled, and logs when the agent is unavailable.
func (s *Source) followRoots(ctx context.Context, changed func()) {
	unavailable := false
	s.retryStream(ctx, func(progress func()) error {
		stream, err := s.client.SubscribeToX509Bundles(ctx, &delegatedidentityv1.SubscribeToX509BundlesRequest{})
		for err == nil {
			var got *delegatedidentityv1.SubscribeToX509BundlesResponse
			if got, err = stream.Recv(); err != nil {
				break
			}
			if err = s.storeRoots(got.GetCaCertificates()); err != nil {
				break
			}
			progress()
			if unavailable {
				s.cfg.Log.Info("reconnected to the SPIRE agent", "socket", s.cfg.Socket)
				unavailable = false
			}
			changed()
		}
		return err
	}, func(err error) {
		s.roots.setUnavailable(err)
		if !unavailable {
			s.cfg.Log.Warn("no certificates from the SPIRE agent; the last ones stay in use until they expire", "socket", s.cfg.Socket, "error", err)
			unavailable = true
		}
	})
}

// storeRoots stores the roots of the mesh's trust domain. Roots of domains with which the agent federates are
// ignored.
func (s *Source) storeRoots(all map[string][]byte) error {
	der, ok := all[s.td.IDString()]
	if !ok {
		domains := make([]string, 0, len(all))
		for d := range all {
			domains = append(domains, d)
		}
		return fmt.Errorf("the SPIRE agent has roots of %v and none of %s: set --trust-domain to the agent's", domains, s.td.IDString())
	}
	parsed, err := x509bundle.ParseRaw(s.td, der)
	if err != nil {
		return fmt.Errorf("the SPIRE agent's roots of %s: %w", s.td, err)
	}
	b := identity.NewBundle(s.td.Name(), parsed.X509Authorities())
	s.roots.set(b)
	if err := s.cfg.Saved.Save(b); err != nil {
		s.cfg.Log.Error("cannot save the roots", "hint", "a restart while the SPIRE agent is unavailable would leave the node without roots", "error", err)
	}
	return nil
}

// retryStream reopens a stream until ctx is canceled, with backoff after each failure. The backoff resets
// when the stream makes progress.
func (s *Source) retryStream(ctx context.Context, stream func(progress func()) error, failed func(error)) {
	delay := minRetryDelay
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		err := stream(func() { delay = minRetryDelay })
		if ctx.Err() != nil {
			return
		}
		failed(s.addHint(err))
		timer.Reset(delay/2 + rand.N(delay)) //nolint:gosec // jitter
		delay = min(2*delay, maxRetryDelay)
	}
}

// addHint wraps err with the likely fix.
func (s *Source) addHint(err error) error {
	switch status.Code(err) {
	case codes.PermissionDenied:
		return fmt.Errorf("the SPIRE agent does not let the registrar act for workloads: the registrar needs a registration entry whose SPIFFE ID is in the agent's authorized_delegates: %w", err)
	case codes.Unavailable:
		return fmt.Errorf("the SPIRE agent is unavailable: check that it runs with admin_socket_path = %q: %w", s.cfg.Socket, err)
	default:
		return fmt.Errorf("SPIRE agent at %s: %w", s.cfg.Socket, err)
	}
}

// selectCredential returns the certificate of exactly id. Every error is identity.ErrRefused.
func selectCredential(id model.Identity, selectors []*types.Selector, list []*delegatedidentityv1.X509SVIDWithKey) (identity.Credential, error) {
	var others []string
	for _, item := range list {
		at := item.GetX509Svid().GetId()
		name := "spiffe://" + at.GetTrustDomain() + at.GetPath()
		if name != id.SPIFFE() {
			others = append(others, name)
			continue
		}
		c, err := parseCredential(item)
		if err != nil {
			return identity.Credential{}, fmt.Errorf("%w: SPIRE's certificate of %s: %w", identity.ErrRefused, name, err)
		}
		return c, nil
	}
	return identity.Credential{}, fmt.Errorf("%w: %w", identity.ErrRefused, &missingEntryError{id: id, selectors: selectors, others: others})
}

func parseCredential(item *delegatedidentityv1.X509SVIDWithKey) (identity.Credential, error) {
	var chain []byte
	for _, der := range item.GetX509Svid().GetCertChain() {
		chain = append(chain, der...)
	}
	got, err := x509svid.ParseRaw(chain, item.GetX509SvidKey())
	if err != nil {
		return identity.Credential{}, err
	}
	key, ok := got.PrivateKey.(*ecdsa.PrivateKey)
	if !ok || key.Curve != elliptic.P256() {
		return identity.Credential{}, fmt.Errorf("its key is a %T: set workload_x509_svid_key_type = \"ec-p256\" at the agent", got.PrivateKey)
	}
	return identity.Credential{Chain: got.Certificates, Key: key}, nil
}

var _ identity.Pusher = (*Source)(nil)
