package identity_test

import (
	"bytes"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// An SVID is renewed once, with a new key, between 45% and 50% of its lifetime. The old SVID is used until
// then.
func TestRenewAtHalfLife(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		ids := make([]model.Identity, 40)
		first := map[model.Identity]identity.SVID{}
		for i := range ids {
			ids[i] = testIdentity(fmt.Sprintf("a%d", i))
			first[ids[i]] = r.mustEnsure(t, ids[i])
		}
		r.received.takeEvents()

		life := 24*time.Hour + backdate
		time.Sleep(life/2 - life/20 - backdate)
		synctest.Wait()
		if got := r.received.takeEvents(); got != nil {
			t.Fatalf("renewed before 45%% of life: %v", got)
		}
		renewedAt := map[time.Time]bool{}
		for range int(life/20/time.Minute) + 1 {
			time.Sleep(time.Minute)
			synctest.Wait()
			if ev := r.received.takeEvents(); len(ev) > 0 {
				renewedAt[time.Now()] = true
			}
		}
		for _, id := range ids {
			now := r.received.lastSVID(id)
			if bytes.Equal(now.ChainPEM, first[id].ChainPEM) || bytes.Equal(now.KeyPEM, first[id].KeyPEM) {
				t.Errorf("%s not renewed by half-life", id.Account)
			}
			if err := verifyCertificate(leafOf(t, now), r.Bundle(), time.Now()); err != nil {
				t.Error(err)
			}
		}
		if len(renewedAt) < 10 {
			t.Errorf("40 renewals fell into %d minutes of 73: no jitter", len(renewedAt))
		}
		if signed, _ := r.signer.callCounts(); signed != 80 {
			t.Errorf("%d signatures for 40 identities over half a life, want 80", signed)
		}
	})
}

// The first certificate of a starting pod is not late while the signer takes its usual time.
func TestLateFirstCertificate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r, gate := startRig(t, dir, newSigner(t, dir), nil), make(chan struct{})
		r.signer.set(func(f *fakeSigner) { f.gate = gate })
		result := make(chan error)
		go func() {
			_, err := r.Ensure(t.Context(), testIdentity("checkout"))
			result <- err
		}()
		time.Sleep(time.Second)
		if late := r.Late(); len(late) > 0 {
			t.Errorf("late after a second: %v", late)
		}
		time.Sleep(3 * time.Second)
		if late := r.Late(); len(late) != 1 {
			t.Errorf("late after four seconds: %v", late)
		}
		close(gate)
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}

// A certificate is late when three quarters of its lifetime are over without a renewal.
func TestLate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		id := testIdentity("checkout")
		if got, want := r.mustEnsure(t, id).NotAfter, r.Expiry(id); !got.Equal(want) || !r.Expiry(testIdentity("ghost")).IsZero() {
			t.Errorf("expiry %s, want %s; of an unknown account %s", got, want, r.Expiry(testIdentity("ghost")))
		}
		r.signer.set(func(f *fakeSigner) { f.unavailable = true })
		time.Sleep(17 * time.Hour)
		if late := r.Late(); len(late) > 0 {
			t.Errorf("late after 17 of 24 hours: %v", late)
		}
		time.Sleep(2 * time.Hour)
		if late := r.Late(); len(late) != 1 || late[0] != id.SPIFFE() {
			t.Errorf("late after 19 of 24 hours: %v", late)
		}
	})
}

// SVIDs with a lifetime of seconds are renewed in time too: the SVID in use is never expired.
func TestRenewShortLived(t *testing.T) {
	t.Parallel()
	for _, life := range []time.Duration{identity.MinLifetime, 30 * time.Second, 2 * time.Minute} {
		t.Run(life.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				ca := openCA(t, dir, time.Now)
				if err := ca.SetLifetime(life); err != nil {
					t.Fatal(err)
				}
				r := startRig(t, dir, &fakeSigner{ca: ca}, nil)
				r.mustEnsure(t, testIdentity("checkout"))
				for range 100 {
					time.Sleep(life / 10)
					synctest.Wait()
					leaf := leafOf(t, r.received.lastSVID(testIdentity("checkout")))
					if err := verifyCertificate(leaf, r.Bundle(), time.Now()); err != nil {
						t.Fatal(err)
					}
					if got := leaf.NotAfter.Sub(leaf.NotBefore); got > life*11/10+time.Second {
						t.Fatalf("a certificate of %s, want %s and a tenth, in whole seconds", got, life)
					}
				}
				if signed, _ := r.signer.callCounts(); signed < 10 || signed > 40 {
					t.Errorf("%d signatures in 10 lives, want about two for each", signed)
				}
			})
		})
	}
}

// While the signer is unavailable the old SVID stays in use, the delays between requests grow, and soon after
// the signer responds again there is a new SVID.
func TestRenewWhileSignerIsUnavailable(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"error", "hang"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				r := startRig(t, dir, newSigner(t, dir), nil)
				id := testIdentity("checkout")
				old := r.mustEnsure(t, id)
				r.received.takeEvents()
				r.signer.set(func(f *fakeSigner) { f.unavailable, f.hang = how == "error", how == "hang" })
				_, before := r.signer.callCounts()

				time.Sleep(14 * time.Hour) // at least an hour and a half past half-life
				synctest.Wait()
				if got := r.received.takeEvents(); got != nil {
					t.Errorf("delivered %v while the signer was unavailable", got)
				}
				if s := r.mustEnsure(t, id); !equalSVID(s, old) {
					t.Error("the old SVID is not served")
				}
				_, after := r.signer.callCounts()
				if n := after - before; n < 60 || n > 200 {
					t.Errorf("asked %d times in about two hours, want about once a minute", n)
				}
				if !strings.Contains(r.log.String(), "certificates cannot be renewed") {
					t.Errorf("log:\n%s", r.log)
				}

				r.signer.set(func(f *fakeSigner) { f.unavailable, f.hang = false, false })
				time.Sleep(2 * time.Minute)
				synctest.Wait()
				if s := r.received.lastSVID(id); equalSVID(s, old) {
					t.Error("not renewed within two minutes of the signer's return")
				}
			})
		})
	}
}

// If many identities are due while the signer is unavailable, it gets a few
// requests, not one for each of them, and all are renewed when it is back.
func TestRenewManyWhileSignerIsUnavailable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		const n = 100
		first := map[model.Identity]identity.SVID{}
		for i := range n {
			id := testIdentity(fmt.Sprintf("a%d", i))
			first[id] = r.mustEnsure(t, id)
		}
		r.signer.set(func(f *fakeSigner) { f.unavailable = true })
		time.Sleep(13 * time.Hour)
		_, before := r.signer.callCounts()
		time.Sleep(10 * time.Minute)
		_, after := r.signer.callCounts()
		if got := after - before; got > 200 {
			t.Errorf("%d identities were asked for %d times in ten minutes", n, got)
		}
		r.signer.set(func(f *fakeSigner) { f.unavailable = false })
		time.Sleep(3 * time.Minute)
		synctest.Wait()
		for id, old := range first {
			if equalSVID(r.received.lastSVID(id), old) {
				t.Fatalf("%s not renewed after the signer's return", id.Account)
			}
		}
	})
}

// Refused identities do not prevent the renewal of others.
func TestRenewWithRefusedIdentities(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		for i := range 30 {
			id := testIdentity(fmt.Sprintf("refused%d", i))
			r.mustEnsure(t, id)
			r.signer.set(func(f *fakeSigner) { f.refuse[id] = true })
		}
		time.Sleep(time.Hour) // the good SVID expires last, so it is renewed last
		good := testIdentity("good")
		old := r.mustEnsure(t, good)
		time.Sleep(12*time.Hour + time.Minute)
		synctest.Wait()
		if equalSVID(r.received.lastSVID(good), old) {
			t.Error("not renewed at half-life")
		}
	})
}

// A signer whose clock is far behind, so that its certificates are past half of their lifetime when they
// arrive, is not called in a tight loop.
func TestSignerClockBehind(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		clock := func() time.Time { return time.Now().Add(-13 * time.Hour) }
		r := startRig(t, dir, &fakeSigner{ca: openCA(t, dir, clock)}, nil)
		r.mustEnsure(t, testIdentity("checkout"))
		time.Sleep(10*time.Minute + time.Second)
		synctest.Wait()
		if signed, _ := r.signer.callCounts(); signed < 3 || signed > 22 {
			t.Errorf("%d signatures in ten minutes, want about two a minute", signed)
		}
	})
}

// When a root is removed from the signer's bundle, its SVIDs are replaced within a
// minute, and the new bundle is delivered first.
func TestBundleReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		ids := []model.Identity{testIdentity("a"), testIdentity("b"), testIdentity("c")}
		for _, id := range ids {
			r.mustEnsure(t, id)
		}
		r.received.takeEvents()
		next := openCA(t, t.TempDir(), time.Now)
		r.signer.set(func(f *fakeSigner) { f.ca = next })
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		events := r.received.takeEvents()
		if len(events) != 4 || events[0] != "bundle of 1" {
			t.Fatalf("delivered %v", events)
		}
		for _, id := range ids {
			if err := verifyCertificate(leafOf(t, r.received.lastSVID(id)), bundleOf(t, next), time.Now()); err != nil {
				t.Errorf("%s: %v", id.Account, err)
			}
		}
	})
}

// A bundle without roots never replaces a valid bundle.
func TestBundleEmpty(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		r.mustEnsure(t, testIdentity("a"))
		r.received.takeEvents()
		r.signer.set(func(f *fakeSigner) { f.ca = rootless{} })
		time.Sleep(5 * time.Minute)
		synctest.Wait()
		if len(r.Bundle().Roots) != 1 || r.received.takeEvents() != nil {
			t.Error("an empty bundle was used")
		}
		if !strings.Contains(r.log.String(), "the signer has none") {
			t.Errorf("log:\n%s", r.log)
		}
	})
}

// Certificates that are not valid yet, because the clock was ahead for a while,
// are replaced when the clock is right again.
func TestClockSetBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		clock := func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		dir := t.TempDir()
		signer := &fakeSigner{ca: openCA(t, dir, clock)}
		r := startRig(t, dir, signer, func(c *identity.ManagerConfig) { c.Clock = clock })
		id := testIdentity("checkout")
		r.mustEnsure(t, id)
		ahead.Store(int64(20 * time.Hour))
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		if leaf := leafOf(t, r.received.lastSVID(id)); !leaf.NotBefore.After(time.Now()) {
			t.Fatal("not renewed by the wrong clock, so this test shows nothing")
		}
		ahead.Store(0)
		time.Sleep(3 * time.Minute)
		synctest.Wait()
		if err := verifyCertificate(leafOf(t, r.received.lastSVID(id)), r.Bundle(), time.Now()); err != nil {
			t.Errorf("after the clock was set right: %v", err)
		}
	})
}
