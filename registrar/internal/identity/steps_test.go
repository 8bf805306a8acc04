package identity_test

import (
	"bytes"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/pkitest"
)

func tryStep(ca *identity.CA, step rotation.Step) error {
	return tryStepTo(ca, step, "")
}

func tryStepTo(ca *identity.CA, step rotation.Step, to rotation.Kind) error {
	return ca.Apply(rotation.Request{Step: step, Revision: ca.Describe().CA.Revision(), To: to})
}

func takeStepTo(tb testing.TB, ca *identity.CA, step rotation.Step, to rotation.Kind) rotation.Status {
	tb.Helper()
	if err := tryStepTo(ca, step, to); err != nil {
		tb.Fatalf("%s: %v", step, err)
	}
	return ca.Describe().CA
}

func takeSteps(tb testing.TB, ca *identity.CA, steps ...rotation.Step) rotation.Status {
	tb.Helper()
	for _, step := range steps {
		takeStepTo(tb, ca, step, "")
	}
	return ca.Describe().CA
}

// Between all kinds of CA, each step survives a restart, and only a request takes the next step, however much time passes.
func TestRotationSteps(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := &memoryStore{}
		old := startCA(t, store, identity.Company{}).Describe().CA.Signing
		newCompany := func() identity.Company {
			return withSecret(pkitest.NewRoot(t, "root").Issue(t, "issuer").SecretData(t))
		}
		for _, company := range []identity.Company{{}, newCompany(), newCompany(), {}} {
			to := rotation.Secret
			if company.Issuer.Where == "" {
				to = rotation.Builtin
			}
			take := func(step rotation.Step) rotation.Status {
				takeStepTo(t, startCA(t, store, company), step, to)
				time.Sleep(72 * time.Hour)
				ca := startCA(t, store, company)
				signAndVerify(t, ca)
				return ca.Describe().CA
			}
			s := take(rotation.Start)
			next := s.Next
			if s.Phase != rotation.Trusting || s.Signing != old || len(s.Roots) != 2 {
				t.Fatalf("started: %+v", s)
			}
			if s = take(rotation.Switch); s.Phase != rotation.Reissuing || s.Signing != next || s.Previous != old || len(s.Roots) != 2 {
				t.Fatalf("switched: %+v", s)
			}
			if s = take(rotation.Retire); s.Phase != rotation.Steady || s.Signing != next || len(s.Roots) != 1 || s.Pending != "" {
				t.Fatalf("retired: %+v", s)
			}
			if keys := bytes.Count(slices.Concat(store.data.Roots, store.data.Company), []byte("BEGIN PRIVATE KEY")); keys != 1 {
				t.Errorf("%d keys are stored", keys)
			}
			old = next
		}
	})
}

// A step that is out of order, repeated or cannot be stored changes nothing.
func TestRotationStepsRefused(t *testing.T) {
	t.Parallel()
	store := &memoryStore{}
	ca := startCA(t, store, identity.Company{})
	wantRefused := func(want string, try func() error) {
		t.Helper()
		before := ca.Describe().CA.Revision()
		if err := try(); err == nil || !strings.Contains(err.Error(), want) || ca.Describe().CA.Revision() != before {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	step := func(s rotation.Step) func() error { return func() error { return tryStep(ca, s) } }
	first := ca.Describe().CA
	wantRefused("not possible", step(rotation.Retire))
	wantRefused("no rotation is in progress", step(rotation.Abort))
	wantRefused("signer.issuerSecret", func() error {
		return ca.Apply(rotation.Request{Step: rotation.Start, Revision: first.Revision(), To: rotation.Secret})
	})
	if s := takeSteps(t, ca, rotation.Start, rotation.Abort); s.Revision() != first.Revision() {
		t.Errorf("aborted: %+v", s)
	}
	takeSteps(t, ca, rotation.Start)
	wantRefused("not possible", step(rotation.Retire))
	wantRefused("has changed", func() error { return ca.Apply(rotation.Request{Step: rotation.Switch, Revision: first.Revision()}) })
	store.saveErr = errors.New("disk full")
	wantRefused("disk full", step(rotation.Switch))
	store.saveErr = nil
	takeSteps(t, ca, rotation.Switch)
	wantRefused("already signs", step(rotation.Abort))

	setCompany(t, ca, withSecret(pkitest.NewRoot(t, "root").Issue(t, "issuer").SecretData(t)))
	if s := takeStepTo(t, ca, rotation.Replace, rotation.Secret); s.Phase != rotation.Steady || len(s.Roots) != 1 || s.Signing.Kind != rotation.Secret {
		t.Errorf("replaced: %+v", s)
	}
	wantRefused("a leaked key would stay trusted", step(rotation.Replace))
}

// An immediate replacement is refused if the key of any current CA would stay trusted.
func TestReplacementKeepsNoKey(t *testing.T) {
	t.Parallel()
	root, other := pkitest.NewRoot(t, "root"), pkitest.NewRoot(t, "other")
	division := root.Issue(t, "division")
	leaked := division.Issue(t, "leaked")
	secret := func(ca, trusted *pkitest.CA) identity.Company {
		data := ca.SecretData(t)
		data["ca.crt"] = trusted.PEM()
		return withSecret(data)
	}
	unrelated := secret(other.Issue(t, "new"), other)
	withExtra := unrelated
	withExtra.ExtraRoots = identity.Input{Where: "extra", Data: map[string][]byte{"a.pem": root.PEM()}}
	for name, tt := range map[string]struct {
		target    identity.Company
		isRefused bool
	}{
		"the same key under another root": {secret(other.Issue(t, "new", func(c *pkitest.CA) { c.Key = leaked.Key }), other), true},
		"the parent of the old root":      {secret(root.Issue(t, "new"), root), true},
		"an extra root":                   {withExtra, true},
		"an unrelated root":               {unrelated, false},
	} {
		ca := startCA(t, &memoryStore{}, secret(leaked, division))
		setCompany(t, ca, tt.target)
		if err := tryStep(ca, rotation.Replace); (err != nil) != tt.isRefused || err != nil && !strings.Contains(err.Error(), "would stay trusted") {
			t.Errorf("%s: %v", name, err)
		}
	}
	ca := startCA(t, &memoryStore{}, identity.Company{})
	setCompany(t, ca, secret(leaked, root))
	for _, step := range []rotation.Step{rotation.Start, rotation.Switch} {
		takeStepTo(t, ca, step, rotation.Secret)
		if tryStepTo(ca, rotation.Replace, rotation.Secret) == nil {
			t.Fatalf("after %s, the CA in the Secret replaces itself", step)
		}
	}
}

// The kind of CA changes only on request, so a plain rotation does not return to a Secret whose key has leaked.
func TestRotationKeepsKind(t *testing.T) {
	t.Parallel()
	company := withSecret(pkitest.NewRoot(t, "root").SecretData(t))
	left, unset := startCA(t, &memoryStore{}, company), startCA(t, &memoryStore{}, company)
	if s := takeStepTo(t, left, rotation.Replace, rotation.Builtin); !strings.Contains(s.Pending, "--to=secret") || !strings.Contains(s.Pending, "remove the value signer.issuerSecret") {
		t.Errorf("the warning is %q", s.Pending)
	}
	setCompany(t, unset, identity.Company{})
	for _, ca := range []*identity.CA{left, unset} {
		for _, step := range []rotation.Step{rotation.Start, rotation.Replace} {
			if err := tryStep(ca, step); err == nil || !strings.Contains(err.Error(), "pass --to=builtin") {
				t.Errorf("%s: %v", step, err)
			}
		}
	}
}

// A command can finish a rotation that the CA has started by itself, but cannot undo it.
func TestRotationTakenOver(t *testing.T) {
	t.Parallel()
	clock := newManualClock()
	ca := openCA(t, t.TempDir(), clock.Now)
	clock.Advance(6 * 365 * 24 * time.Hour)
	before := ca.Describe().CA
	if err := tryStep(ca, rotation.Abort); err == nil || !strings.Contains(err.Error(), "an automatic rotation cannot be undone") {
		t.Errorf("abort: %v", err)
	}
	if s := takeSteps(t, ca, rotation.Switch, rotation.Retire); !before.Automatic || s.Signing != before.Next || len(s.Roots) != 1 {
		t.Errorf("%+v, and then %+v", before, s)
	}
}

// If roots without roles are stored beside a company's CA, the mesh stays with the roots, which its nodes trust.
func TestStoredRootsWithoutRoles(t *testing.T) {
	t.Parallel()
	store, company := &memoryStore{}, withSecret(pkitest.NewRoot(t, "root").SecretData(t))
	builtin := startCA(t, store, identity.Company{}).Describe().CA.Signing
	takeStepTo(t, startCA(t, store, company), rotation.Start, rotation.Secret)
	takeSteps(t, startCA(t, store, company), rotation.Switch)
	store.data.Roots = regexp.MustCompile(`Rotation: \w+\n\n`).ReplaceAll(store.data.Roots, nil)
	if s := startCA(t, store, company).Describe().CA; s.Signing != builtin || s.Phase != rotation.Steady || s.Pending == "" {
		t.Errorf("%+v", s)
	}
}

// A node replaces its certificates when the new CA signs and not earlier, drops lingering certificates, and does not
// report a certificate as replaced while the signer is unavailable, even after a restart.
func TestManagerFollowsRotation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir, ca := t.TempDir(), startCA(t, &memoryStore{}, identity.Company{})
		signer := &fakeSigner{ca: ca}
		linger := func(c *identity.ManagerConfig) { c.Linger = time.Hour }
		r := startRig(t, dir, signer, linger)
		wantProgress := func(roots int, issuers ...string) {
			t.Helper()
			_, _ = r.ReportProgress(t.Context())
			synctest.Wait()
			p, err := r.ReportProgress(t.Context())
			if got := slices.Collect(maps.Values(p.Issuers)); err != nil || len(p.Roots) != roots || !slices.Equal(got, issuers) {
				t.Fatalf("%d roots and the issuers %q, want %d and %q: %v", len(p.Roots), got, roots, issuers, err)
			}
		}
		a, b := testIdentity("a"), testIdentity("b")
		r.mustEnsure(t, a)
		r.mustEnsure(t, b)
		r.Release(b)
		setCompany(t, ca, withSecret(pkitest.NewRoot(t, "root").Issue(t, "issuer").SecretData(t)))
		s := takeStepTo(t, ca, rotation.Start, rotation.Secret)
		wantProgress(2, s.Signing.ID, s.Signing.ID)
		s = takeSteps(t, ca, rotation.Switch)
		wantProgress(2, s.Signing.ID)
		if chain := r.received.lastSVID(a).ChainPEM; bytes.Count(chain, []byte("BEGIN")) != 2 {
			t.Errorf("the delivered chain is\n%s", chain)
		}

		setCompany(t, ca, identity.Company{})
		takeSteps(t, ca, rotation.Retire)
		takeStepTo(t, ca, rotation.Start, rotation.Builtin)
		s = takeSteps(t, ca, rotation.Switch)
		signer.set(func(f *fakeSigner) { f.refuse = map[model.Identity]bool{a: true} })
		r.stop()
		r = startRig(t, dir, signer, linger)
		r.mustEnsure(t, a)
		wantProgress(2, s.Previous.ID)
		signer.set(func(f *fakeSigner) { f.refuse = nil })
		time.Sleep(time.Minute)
		wantProgress(2, s.Signing.ID)
	})
}
