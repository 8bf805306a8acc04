package identity_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A restarted registrar has exactly the same bundle and SVIDs and sends no request to the signer, so no
// secret is resent to Envoy.
func TestRestartKeepsSVIDs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		first := map[model.Identity]identity.SVID{}
		for i := range 20 {
			id := testIdentity(fmt.Sprintf("a%d", i))
			first[id] = r.mustEnsure(t, id)
		}
		bundle := r.Bundle()
		r.stop()
		time.Sleep(10 * time.Hour)

		r = startRig(t, dir, newSigner(t, dir), nil)
		for id, want := range first {
			if got := r.mustEnsure(t, id); !equalSVID(got, want) {
				t.Errorf("%s has another SVID after the restart", id.Account)
			}
		}
		if !bytes.Equal(r.Bundle().PEM(), bundle.PEM()) {
			t.Error("another bundle after the restart")
		}
		if signed, asked := r.signer.callCounts(); signed+asked != 0 {
			t.Errorf("%d signatures after the restart", asked)
		}
		// Renewed at the time that was set before the restart.
		time.Sleep(2*time.Hour + time.Minute)
		synctest.Wait()
		if signed, _ := r.signer.callCounts(); signed != len(first) {
			t.Errorf("%d of %d renewed by half-life", signed, len(first))
		}
	})
}

// After a restart past half of its lifetime an SVID is replaced. While the signer is unavailable the stored
// SVID is used until it expires, and renewed when the signer is back. An expired SVID is never used.
func TestRestartPastHalfLife(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name  string
		after time.Duration
		state func(*fakeSigner)
		want  string // same, new or error
	}{
		{"signer there", 13 * time.Hour, func(*fakeSigner) {}, "new"},
		{"signer unavailable", 13 * time.Hour, func(f *fakeSigner) { f.unavailable = true }, "same"},
		{"signer hangs", 13 * time.Hour, func(f *fakeSigner) { f.hang = true }, "same"},
		{"signer unavailable, expired", 25 * time.Hour, func(f *fakeSigner) { f.unavailable = true }, "error"},
		{"signer there, expired", 25 * time.Hour, func(*fakeSigner) {}, "new"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				id := testIdentity("checkout")
				r := startRig(t, dir, newSigner(t, dir), nil)
				old := r.mustEnsure(t, id)
				r.stop()
				time.Sleep(tt.after)
				signer := newSigner(t, dir)
				r = startRig(t, dir, signer, nil)
				if err := waitBundle(r); err != nil {
					t.Fatal(err)
				}
				signer.set(tt.state)
				begin := time.Now()
				s, err := r.Ensure(t.Context(), id)
				if took := time.Since(begin); took > 5*time.Second {
					t.Errorf("took %v", took)
				}
				got := "new"
				switch {
				case err != nil:
					got = "error"
				case equalSVID(s, old):
					got = "same"
				}
				if got != tt.want {
					t.Fatalf("%s (%v), want %s", got, err, tt.want)
				}
				signer.set(func(f *fakeSigner) { f.unavailable, f.hang = false, false })
				time.Sleep(2 * time.Minute)
				synctest.Wait()
				if tt.want == "same" && equalSVID(r.received.lastSVID(id), old) {
					t.Error("not renewed after the signer's return")
				}
			})
		})
	}
}

// If the signer is unresponsive after a restart with many identities past half of their lifetime, the manager
// waits once, not once per identity. All are renewed when the signer responds.
func TestRestartWhileSignerHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		var ids []model.Identity
		for i := range 20 {
			ids = append(ids, testIdentity(fmt.Sprintf("a%d", i)))
			r.mustEnsure(t, ids[i])
		}
		r.stop()
		time.Sleep(13 * time.Hour)
		signer := newSigner(t, dir)
		r = startRig(t, dir, signer, nil)
		if err := waitBundle(r); err != nil {
			t.Fatal(err)
		}
		signer.set(func(f *fakeSigner) { f.hang = true })
		begin := time.Now()
		for _, id := range ids {
			if _, err := r.Ensure(t.Context(), id); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(begin); took > 5*time.Second {
			t.Errorf("took %v", took)
		}
		signer.set(func(f *fakeSigner) { f.hang = false })
		time.Sleep(3 * time.Minute)
		synctest.Wait()
		if signed, _ := signer.callCounts(); signed != len(ids) {
			t.Errorf("%d of %d renewed", signed, len(ids))
		}
	})
}

// slowRoots is a signer that takes a second for its roots, like a busy API server.
type slowRoots struct{ *fakeSigner }

func (s slowRoots) Bundle(ctx context.Context) (identity.Bundle, error) {
	time.Sleep(time.Second)
	return s.fakeSigner.Bundle(ctx)
}

// After a restart, all identities share one wait for the roots. This matters because a starting registrar
// does not serve a pod whose certificate takes more than a few seconds.
func TestRestartWithSlowRoots(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRig(t, dir, newSigner(t, dir), nil)
		const accounts = 20
		for i := range accounts {
			r.mustEnsure(t, testIdentity(fmt.Sprint("a", i)))
		}
		r.stop()
		signer := newSigner(t, dir)
		r = startRig(t, dir, signer, func(c *identity.ManagerConfig) { c.Signer = slowRoots{signer} })
		begin := time.Now()
		var pods sync.WaitGroup
		for i := range accounts {
			pods.Go(func() {
				if _, err := r.Ensure(t.Context(), testIdentity(fmt.Sprint("a", i))); err != nil {
					t.Error(err)
				}
			})
		}
		pods.Wait()
		if took := time.Since(begin); took > 2*time.Second {
			t.Errorf("%d identities took %v", accounts, took)
		}
	})
}

// Any response, even a refusal, marks the signer as available, so the next identity past half of its lifetime
// gets a new certificate immediately.
func TestRestartWhileSignerAnswers(t *testing.T) {
	t.Parallel()
	first, second := testIdentity("first"), testIdentity("second")
	for _, tt := range []struct {
		name string
		// ensure requests a certificate of first while the signer refuses, and lets
		// the signer answer.
		ensure func(t *testing.T, r *rig)
	}{
		{"refused", func(t *testing.T, r *rig) {
			t.Helper()
			r.signer.set(func(f *fakeSigner) { f.refuse[first] = true })
			r.mustEnsure(t, first)
		}},
		{"back", func(t *testing.T, r *rig) {
			t.Helper()
			r.signer.set(func(f *fakeSigner) { f.unavailable = true })
			r.mustEnsure(t, first)
			r.signer.set(func(f *fakeSigner) { f.unavailable = false })
			r.mustEnsure(t, testIdentity("new"))
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				r := startRig(t, dir, newSigner(t, dir), nil)
				r.mustEnsure(t, first)
				old := r.mustEnsure(t, second)
				r.stop()
				time.Sleep(13 * time.Hour)
				r = startRig(t, dir, newSigner(t, dir), nil)
				if err := waitBundle(r); err != nil {
					t.Fatal(err)
				}
				tt.ensure(t, r)
				if equalSVID(r.mustEnsure(t, second), old) {
					t.Error("the stored certificate is used, as if the signer were unavailable")
				}
			})
		})
	}
}

// waitBundle waits until Run has fetched the bundle.
func waitBundle(r *rig) error {
	synctest.Wait()
	if len(r.Bundle().Roots) == 0 {
		return errors.New("no bundle")
	}
	return nil
}

// A stored SVID that is damaged, belongs to another identity, or was signed by
// a removed root is replaced, and the log names the file.
func TestRestartWithDamagedFiles(t *testing.T) {
	t.Parallel()
	damage := map[string]func(t *testing.T, r *rig, file string){
		"empty":   func(t *testing.T, _ *rig, file string) { t.Helper(); writeFile(t, file, nil) },
		"garbage": func(t *testing.T, _ *rig, file string) { t.Helper(); writeFile(t, file, []byte("\x00\x01junk")) },
		"cut short": func(t *testing.T, _ *rig, file string) {
			t.Helper()
			data := readFile(t, file)
			writeFile(t, file, data[:len(data)-40])
		},
		"key only": func(t *testing.T, _ *rig, file string) {
			t.Helper()
			data := readFile(t, file)
			writeFile(t, file, data[:bytes.Index(data, []byte("-----BEGIN CERT"))])
		},
		"junk after": func(t *testing.T, _ *rig, file string) {
			t.Helper()
			writeFile(t, file, append(readFile(t, file), "junk"...))
		},
		"a directory": func(t *testing.T, _ *rig, file string) {
			t.Helper()
			if err := errors.Join(os.Remove(file), os.Mkdir(file, 0o700)); err != nil {
				t.Fatal(err)
			}
		},
		"another identity's": func(t *testing.T, r *rig, file string) {
			t.Helper()
			r.mustEnsure(t, testIdentity("other"))
			for _, f := range r.storedFiles(t) {
				if f != file {
					writeFile(t, file, readFile(t, f))
				}
			}
		},
		"another key": func(t *testing.T, r *rig, file string) {
			t.Helper()
			r.mustEnsure(t, testIdentity("other"))
			for _, f := range r.storedFiles(t) {
				if f == file {
					continue
				}
				own, other := readFile(t, file), readFile(t, f)
				cert := []byte("-----BEGIN CERT")
				writeFile(t, file, append(bytes.Clone(other[:bytes.Index(other, cert)]), own[bytes.Index(own, cert):]...))
			}
		},
		"root remade": func(t *testing.T, r *rig, _ string) {
			t.Helper()
			r.stop() // a running manager calls the CA, which stores its file again
			writeFile(t, filepath.Join(r.dir, "ca.pem"), []byte("junk"))
		},
	}
	for name, do := range damage {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				id := testIdentity("checkout")
				r := startRig(t, dir, newSigner(t, dir), nil)
				old := r.mustEnsure(t, id)
				file := r.storedFiles(t)[0]
				do(t, r, file)
				r.stop()

				r = startRig(t, dir, newSigner(t, dir), nil)
				s := r.mustEnsure(t, id)
				if equalSVID(s, old) || bytes.Equal(s.KeyPEM, old.KeyPEM) {
					t.Error("not replaced")
				}
				if err := verifyCertificate(leafOf(t, s), r.Bundle(), time.Now()); err != nil {
					t.Error(err)
				}
				if !strings.Contains(r.log.String(), file) || !strings.Contains(r.log.String(), "requesting a new one") {
					t.Errorf("the log does not name %s:\n%s", file, r.log)
				}
			})
		})
	}
}

// Only the owner can read the keys in the store, and useless files are removed
// when the store is opened.
func TestFileStore(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "svids")
	open := func() *identity.FileStore {
		t.Helper()
		s, err := identity.OpenFileStore(dir, time.Now, discardLogger())
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s := open()
	if got, err := s.Get("k"); got != nil || err != nil {
		t.Errorf("empty store: %q, %v", got, err)
	}
	for _, v := range []string{"one", "two"} {
		if err := s.Put("k", []byte(v)); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := s.Get("k"); string(got) != "two" || err != nil {
		t.Errorf("%q, %v", got, err)
	}
	if d, f := mustStat(t, dir).Mode().Perm(), mustStat(t, s.Where("k")).Mode().Perm(); d != 0o700 || f != 0o600 {
		t.Errorf("modes %v, %v", d, f)
	}
	writeFile(t, s.Where("k")+".tmp-77", []byte("half"))
	writeFile(t, s.Where("old"), []byte("old"))
	day := time.Now().Add(-25 * time.Hour)
	if err := os.Chtimes(s.Where("old"), day, day); err != nil {
		t.Fatal(err)
	}
	s = open()
	left, err := os.ReadDir(dir)
	if err != nil || len(left) != 1 {
		t.Errorf("left %v, %v", left, err)
	}
	for range 2 {
		if err := s.Delete("k"); err != nil {
			t.Error(err)
		}
	}
	if got, err := s.Get("k"); got != nil || err != nil {
		t.Errorf("deleted: %q, %v", got, err)
	}
}

// A stored certificate stays until it expires, however old it is, because SPIRE's certificates can be valid
// for weeks.
func TestFileStoreKeepsValid(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	r := startRig(t, dir, newSigner(t, dir), nil)
	expires := r.mustEnsure(t, testIdentity("web")).NotAfter
	r.stop()
	written := time.Now().Add(-30 * 24 * time.Hour)
	if err := os.Chtimes(r.storedFiles(t)[0], written, written); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		now  time.Time
		left int
	}{{expires.Add(-time.Second), 1}, {expires, 0}} {
		if _, err := identity.OpenFileStore(filepath.Join(dir, "svids"), func() time.Time { return tt.now }, discardLogger()); err != nil {
			t.Fatal(err)
		}
		if left := len(r.storedFiles(t)); left != tt.left {
			t.Errorf("at %s there are %d certificates, want %d", tt.now, left, tt.left)
		}
	}
}
