package identity_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Ensure returns only after the bundle and then the SVID were delivered, so that
// an ADD never creates a listener without its secret.
func TestEnsureDeliversFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		s := r.mustEnsure(t, testIdentity("checkout"))
		if diff := cmp.Diff([]string{"bundle of 1", "svid checkout"}, r.received.takeEvents()); diff != "" {
			t.Error(diff)
		}
		if !equalSVID(s, r.received.lastSVID(testIdentity("checkout"))) {
			t.Error("another SVID was delivered")
		}
		if err := verifyCertificate(leafOf(t, s), r.Bundle(), time.Now()); err != nil {
			t.Error(err)
		}
		if again := r.mustEnsure(t, testIdentity("checkout")); !equalSVID(again, s) {
			t.Error("a second user of an identity got another SVID")
		}
		if got := r.received.takeEvents(); got != nil {
			t.Errorf("delivered again: %v", got)
		}
	})
}

// Accounts with the same name in two namespaces have different certificates.
func TestEnsureKeepsNamespacesApart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		a, b := testIdentity("api"), testIdentity("api")
		b.Namespace = "ops"
		sa, sb := r.mustEnsure(t, a), r.mustEnsure(t, b)
		if ua, ub := leafOf(t, sa).URIs[0].String(), leafOf(t, sb).URIs[0].String(); ua != a.SPIFFE() || ub != b.SPIFFE() {
			t.Errorf("%s and %s", ua, ub)
		}
		if bytes.Equal(sa.KeyPEM, sb.KeyPEM) {
			t.Error("one key for two identities")
		}
	})
}

// Without a certificate and a signer, Ensure fails within the caller's deadline, with a reason and without
// leaving anything behind; it succeeds when the signer is back.
func TestEnsureWhileSignerIsUnavailable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		signer := newSigner(t, dir)
		reg := prometheus.NewRegistry()
		r := startRig(t, dir, signer, func(c *identity.ManagerConfig) { c.Metrics = reg })
		id := testIdentity("checkout")
		signer.set(func(f *fakeSigner) { f.unavailable = true })
		_, err := r.Ensure(t.Context(), id)
		if !errors.Is(err, errUnavailable) || errors.Is(err, identity.ErrRefused) || !strings.Contains(err.Error(), "certificate for spiffe://aether.internal/ns/shop/sa/checkout") {
			t.Errorf("error %v", err)
		}
		signer.set(func(f *fakeSigner) { f.unavailable, f.hang = false, true })
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		begin := time.Now()
		if _, err := r.Ensure(ctx, id); err == nil || !strings.HasPrefix(err.Error(), "the signer has not issued") {
			t.Errorf("error %v", err)
		}
		if d := time.Since(begin); d != 5*time.Second {
			t.Errorf("took %v", d)
		}
		time.Sleep(2 * time.Minute) // fake time, until the request is given up
		if got := readGauge(t, reg, "portolan_identity_svids"); got != 0 {
			t.Errorf("%v identities in use after failures", got)
		}
		signer.set(func(f *fakeSigner) { f.hang = false })
		r.mustEnsure(t, id)
	})
}

// A certificate that expired while the signer was unavailable is not used for a new pod.
func TestEnsureExpired(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		id := testIdentity("checkout")
		r.mustEnsure(t, id)
		r.signer.set(func(f *fakeSigner) { f.unavailable = true })
		time.Sleep(25 * time.Hour)
		if _, err := r.Ensure(t.Context(), id); !errors.Is(err, errUnavailable) {
			t.Errorf("error %v", err)
		}
		r.signer.set(func(f *fakeSigner) { f.unavailable = false })
		if s := r.mustEnsure(t, id); !s.NotAfter.After(time.Now()) {
			t.Errorf("expired at %v", s.NotAfter)
		}
	})
}

// The error for a refused identity is ErrRefused, so that the caller does not retry.
func TestEnsureRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		for _, id := range []model.Identity{
			{Namespace: "shop", Account: "a"},
			{TrustDomain: testDomain, Account: "a"},
			{TrustDomain: "evil.example", Namespace: "shop", Account: "a"},
		} {
			if _, err := r.Ensure(t.Context(), id); !errors.Is(err, identity.ErrRefused) {
				t.Errorf("%v: error %v", id, err)
			}
		}
		if f := r.storedFiles(t); len(f) != 0 {
			t.Errorf("files %v", f)
		}
	})
}

// The last Release deletes SVID, key and file; earlier calls change nothing.
func TestRelease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		id := testIdentity("checkout")
		r.Release(id) // not in use: nothing happens
		first := r.mustEnsure(t, id)
		r.mustEnsure(t, id)
		r.Release(id)
		synctest.Wait()
		if diff := cmp.Diff([]string{"bundle of 1", "svid checkout"}, r.received.takeEvents()); diff != "" {
			t.Error(diff)
		}
		if again := r.mustEnsure(t, id); !equalSVID(again, first) {
			t.Error("another SVID while it was in use")
		}
		r.Release(id)
		r.Release(id)
		r.Release(id)
		synctest.Wait()
		if diff := cmp.Diff([]string{"release checkout"}, r.received.takeEvents()); diff != "" {
			t.Error(diff)
		}
		if f := r.storedFiles(t); len(f) != 0 {
			t.Errorf("files %v", f)
		}
		if again := r.mustEnsure(t, id); bytes.Equal(again.KeyPEM, first.KeyPEM) {
			t.Error("a forgotten key is back")
		}
		time.Sleep(13 * time.Hour)
		synctest.Wait()
		if signed, _ := r.signer.callCounts(); signed != 3 {
			t.Errorf("%d signatures, want two first ones and one renewal", signed)
		}
	})
}

// An SVID lingers in memory, not in the store. A new user within that time gets the same SVID without a new
// delivery, and it is stored again. After that time it is deleted.
func TestLinger(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), func(c *identity.ManagerConfig) { c.Linger = time.Minute })
		id := testIdentity("checkout")
		first := r.mustEnsure(t, id)
		stored := r.storedFiles(t)
		r.received.takeEvents()
		for range 3 {
			r.Release(id)
			r.Release(id) // one too many
			if f := r.storedFiles(t); len(f) != 0 {
				t.Errorf("files %v while it has no users", f)
			}
			time.Sleep(59 * time.Second)
			if again := r.mustEnsure(t, id); !equalSVID(again, first) {
				t.Error("another SVID")
			}
			if diff := cmp.Diff(stored, r.storedFiles(t)); diff != "" {
				t.Errorf("stored again: %s", diff)
			}
		}
		if got := r.received.takeEvents(); got != nil {
			t.Errorf("delivered %q", got)
		}
		r.Release(id)
		time.Sleep(time.Minute)
		synctest.Wait()
		if diff := cmp.Diff([]string{"release checkout"}, r.received.takeEvents()); diff != "" {
			t.Error(diff)
		}
		if again := r.mustEnsure(t, id); bytes.Equal(again.KeyPEM, first.KeyPEM) {
			t.Error("a forgotten key is back")
		}
	})
}

// A lingering SVID is not renewed. If it is reused after half of its lifetime, renewal starts immediately and
// the SVID is used until renewal succeeds, even while the signer is unavailable. An expired SVID is never
// used.
func TestLingerPastHalfLife(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), func(c *identity.ManagerConfig) { c.Linger = 48 * time.Hour })
		id := testIdentity("checkout")
		first := r.mustEnsure(t, id)
		r.Release(id)
		time.Sleep(13 * time.Hour)
		synctest.Wait()
		if signed, _ := r.signer.callCounts(); signed != 1 {
			t.Errorf("%d signatures, want none without users", signed)
		}
		r.signer.set(func(f *fakeSigner) { f.unavailable = true })
		if again := r.mustEnsure(t, id); !equalSVID(again, first) {
			t.Error("not used, although it is valid and the signer is unavailable")
		}
		r.signer.set(func(f *fakeSigner) { f.unavailable = false })
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		if signed, _ := r.signer.callCounts(); signed != 2 {
			t.Errorf("%d signatures, want a renewal", signed)
		}
		r.Release(id)
		time.Sleep(25 * time.Hour)
		synctest.Wait()
		r.received.takeEvents()
		r.signer.set(func(f *fakeSigner) { f.unavailable = true })
		if _, err := r.Ensure(t.Context(), id); err == nil {
			t.Error("an expired one is used")
		}
		synctest.Wait()
		if diff := cmp.Diff([]string{"release checkout"}, r.received.takeEvents()); diff != "" {
			t.Error(diff)
		}
	})
}

// Every certificate from a signer is verified, and an invalid certificate is never passed on.
func TestSignerAnswersChecked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ca, other := openCA(t, t.TempDir(), time.Now), openCA(t, t.TempDir(), time.Now)
		from := func(s identity.Signer, id model.Identity, csr []byte) [][]byte {
			if csr == nil {
				return [][]byte{mustSign(t, s, id).Raw}
			}
			chain, err := s.Sign(t.Context(), identity.SignRequest{Identity: id, CSR: csr})
			if err != nil {
				t.Fatal(err)
			}
			return chain
		}
		anonymous, _ := ecdsaCSR(t)
		tests := []struct {
			name  string
			chain func(req identity.SignRequest) [][]byte
			want  string
		}{
			{"nothing", func(identity.SignRequest) [][]byte { return nil }, "empty certificates chain"},
			{"garbage", func(identity.SignRequest) [][]byte { return [][]byte{{1, 2}} }, "certificate from the signer"},
			{"another key", func(req identity.SignRequest) [][]byte { return from(ca, req.Identity, nil) }, "is for another key"},
			{"another identity", func(identity.SignRequest) [][]byte { return from(ca, testIdentity("admin"), anonymous) }, "is for spiffe://aether.internal/ns/shop/sa/admin"},
			{"an unknown root", func(req identity.SignRequest) [][]byte { return from(other, req.Identity, req.CSR) }, "does not verify"},
			{"the root itself", func(identity.SignRequest) [][]byte { return [][]byte{bundleOf(t, ca).Roots[0].Raw} }, "does not verify"},
		}
		for _, tt := range tests {
			dir := t.TempDir()
			r := startRig(t, dir, &fakeSigner{ca: answer{ca, tt.chain}}, nil)
			_, err := r.Ensure(t.Context(), testIdentity("checkout"))
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%s: error %v, want %q", tt.name, err, tt.want)
			}
			synctest.Wait()
			if got := r.received.takeEvents(); len(got) != 1 || got[0] != "bundle of 1" {
				t.Errorf("%s: delivered %v", tt.name, got)
			}
			if f := r.storedFiles(t); len(f) != 0 {
				t.Errorf("%s: files %v", tt.name, f)
			}
			r.stop()
		}
	})
}

// The metrics count identities, roots, signatures and the soonest expiry.
func TestMetrics(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		reg := prometheus.NewRegistry()
		r := startRig(t, dir, newSigner(t, dir), func(c *identity.ManagerConfig) { c.Metrics = reg })
		if got := readGauge(t, reg, "portolan_identity_soonest_expiry_timestamp_seconds"); got != 0 {
			t.Errorf("soonest expiry %v without certificates", got)
		}
		first := r.mustEnsure(t, testIdentity("a"))
		time.Sleep(time.Hour)
		r.mustEnsure(t, testIdentity("b"))
		r.signer.set(func(f *fakeSigner) { f.refuse[testIdentity("c")] = true })
		_, _ = r.Ensure(t.Context(), testIdentity("c"))
		want := map[string]float64{
			"portolan_identity_svids":                            2,
			"portolan_identity_roots":                            1,
			"portolan_identity_soonest_expiry_timestamp_seconds": float64(first.NotAfter.Unix()),
			"portolan_identity_reused_total":                     0,
			"portolan_identity_signatures_total error":           0,
			"portolan_identity_signatures_total ok":              2,
			"portolan_identity_signatures_total refused":         1,
		}
		got := map[string]float64{}
		for name := range want {
			got[name] = readGauge(t, reg, name)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Error(diff)
		}
		if _, err := identity.NewManager(identity.ManagerConfig{Signer: r.signer, Log: discardLogger(), Metrics: reg}); err == nil {
			t.Error("two managers share one registry")
		}
	})
}

// A private key never reaches a log line or a message.
func TestSVIDHidesKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		s := r.mustEnsure(t, testIdentity("checkout"))
		log, lines := newLog()
		log.Info("x", "svid", s)
		out := lines.String() + fmt.Sprintf("%v %+v %s", s, s, s)
		if strings.Contains(out, "PRIVATE KEY") || strings.Contains(out, string(s.KeyPEM[40:60])) {
			t.Errorf("key shown: %s", out)
		}
		if !strings.Contains(out, s.Identity.SPIFFE()) {
			t.Errorf("identity not shown: %s", out)
		}
	})
}

// NewManager returns an error if a required part is missing.
func TestNewManagerRefuses(t *testing.T) {
	t.Parallel()
	if _, err := identity.NewManager(identity.ManagerConfig{Log: discardLogger()}); err == nil {
		t.Error("no error without a signer")
	}
	if _, err := identity.NewManager(identity.ManagerConfig{Signer: rootless{}}); err == nil {
		t.Error("no error without a log")
	}
}

// A signer that needs longer than one caller may wait still serves the next call, with the first request.
func TestEnsureOutlastsDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir, gate := t.TempDir(), make(chan struct{})
		r := startRig(t, dir, newSigner(t, dir), func(c *identity.ManagerConfig) { c.Linger = time.Minute })
		r.signer.set(func(f *fakeSigner) { f.gate = gate })
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			_, err := r.Ensure(ctx, testIdentity("job"))
			if cancel(); err == nil || !strings.HasPrefix(err.Error(), "the signer has not issued a certificate for spiffe://") {
				t.Errorf("got %v", err)
			}
		}
		close(gate)
		synctest.Wait()
		r.mustEnsure(t, testIdentity("job"))
		if _, asked := r.signer.callCounts(); asked != 1 {
			t.Errorf("the signer got %d requests", asked)
		}
	})
}
