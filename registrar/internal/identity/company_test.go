package identity_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/pkitest"
)

// memoryStore is a RootStore that, like a cluster's Secret, can hold a company's CA.
type memoryStore struct {
	data    identity.Stored
	saveErr error
}

func (s *memoryStore) Load() (identity.Stored, error) {
	if len(s.data.Roots)+len(s.data.Company) == 0 {
		return identity.Stored{}, fs.ErrNotExist
	}
	return s.data, nil
}

func (s *memoryStore) Save(data identity.Stored) error {
	if s.saveErr == nil {
		s.data = data
	}
	return s.saveErr
}

func (s *memoryStore) SetAside() (string, error) { return "copy", s.Save(identity.Stored{}) }
func (*memoryStore) Where() string               { return "memory" }

func withSecret(data map[string][]byte) identity.Company {
	return identity.Company{Issuer: identity.Input{Where: "Secret mesh/issuer", Data: data}}
}

// startCA loads a CA as a starting signer does.
func startCA(tb testing.TB, store identity.RootStore, c identity.Company) *identity.CA {
	tb.Helper()
	ca, err := identity.LoadCA(store, testDomain, time.Now, discardLogger())
	if err != nil {
		tb.Fatal(err)
	}
	ca.SetHosts(testIdentity("sessions"), []string{"mesh.example"})
	setCompany(tb, ca, c)
	return ca
}

func setCompany(tb testing.TB, ca *identity.CA, c identity.Company) rotation.Status {
	tb.Helper()
	if err := ca.SetCompany(c); err != nil {
		tb.Fatal(err)
	}
	return ca.Describe().CA
}

// signAndVerify returns a new chain, which must lead to one of the CA's roots.
func signAndVerify(tb testing.TB, ca *identity.CA) (chain []*x509.Certificate) {
	tb.Helper()
	csr, _ := ecdsaCSR(tb)
	raw, err := ca.Sign(tb.Context(), identity.SignRequest{Identity: testIdentity("a"), CSR: csr})
	if err != nil {
		tb.Fatal(err)
	}
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	options.Roots.AppendCertsFromPEM(ca.Describe().PEM())
	for _, der := range raw {
		chain = append(chain, parseCert(tb, der))
		options.Intermediates.AddCert(chain[len(chain)-1])
	}
	if _, err := chain[0].Verify(options); err != nil {
		tb.Fatal(err)
	}
	return chain
}

// A new mesh signs with each form of Secret from the start, and trusts only its root.
func TestCompanyFormats(t *testing.T) {
	t.Parallel()
	root := pkitest.NewRoot(t, "root")
	short := root.Issue(t, "short", pkitest.WithValidity(-time.Minute, time.Hour))
	key, err := x509.MarshalPKCS8PrivateKey(short.Key)
	if err != nil {
		t.Fatal(err)
	}
	pkcs8 := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
	extra := withSecret(map[string][]byte{"tls.crt": short.PEM(), "tls.key": pkcs8})
	extra.ExtraRoots = identity.Input{Where: "extra", Data: map[string][]byte{"a.pem": root.PEM()}}
	// Windows tools begin a file with a byte order mark, and some tools omit the last newline.
	join := func(blocks ...[]byte) (text []byte) {
		for _, block := range blocks {
			text = slices.Concat(text, []byte("\uFEFF"), bytes.TrimSpace(block))
		}
		return text
	}
	joined := withSecret(map[string][]byte{"tls.crt": join(short.PEM(), root.PEM()), "tls.key": join(pkcs8), "ca.crt": join(root.PEM())})
	joined.ExtraRoots = identity.Input{Where: "extra", Data: map[string][]byte{"a.pem": join(root.PEM(), root.PEM())}}
	for name, tt := range map[string]struct {
		company identity.Company
		length  int
	}{
		"SEC 1":             {withSecret(short.SecretData(t)), 2},
		"RSA in PKCS 1":     {withSecret(root.Issue(t, "rsa", pkitest.WithRSA(t, 2048)).SecretData(t)), 2},
		"two intermediates": {withSecret(short.Issue(t, "low").SecretData(t)), 3},
		"self-signed":       {withSecret(root.SecretData(t)), 1},
		"root in tls.crt":   {withSecret(map[string][]byte{"tls.crt": slices.Concat(short.PEM(), []byte("# root\n"), root.PEM()), "tls.key": pkcs8}), 2},
		"extra root":        {extra, 2},
		"joined files":      {joined, 2},
	} {
		store := &memoryStore{}
		ca := startCA(t, store, tt.company)
		if b := ca.Describe(); len(b.CA.Refusals) > 0 || !bytes.Equal(b.PEM(), root.PEM()) || len(store.data.Roots) > 0 {
			t.Fatalf("%s: %+v", name, b.CA)
		}
		chain := signAndVerify(t, ca)
		if len(chain) != tt.length || slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return c.NotAfter.Before(chain[0].NotAfter) }) {
			t.Errorf("%s: %d certificates, of which the leaf expires at %s", name, len(chain), chain[0].NotAfter)
		}
	}
}

// A bad Secret is refused with its reason. The last good CA keeps signing, even after a restart, and a new mesh waits.
func TestCompanyRefused(t *testing.T) {
	t.Parallel()
	root := pkitest.NewRoot(t, "root")
	good := root.Issue(t, "good")
	issue := func(option pkitest.Option) map[string][]byte { return root.Issue(t, "bad", option).SecretData(t) }
	edit := func(key string, value []byte) map[string][]byte {
		data := good.SecretData(t)
		data[key] = value
		return data
	}
	under := func(option pkitest.Option) map[string][]byte {
		return pkitest.NewRoot(t, "limited", option).Issue(t, "bad").SecretData(t)
	}
	for _, tt := range []struct {
		want string
		data map[string][]byte
	}{
		{"tls.crt or tls.key is missing", nil},
		{`"CN=bad" expired at`, issue(pkitest.WithValidity(-time.Hour, -time.Minute))},
		{`"CN=bad" is not valid until`, issue(pkitest.WithValidity(time.Hour, 2*time.Hour))},
		{`"CN=limited" expired at`, under(pkitest.WithValidity(-time.Hour, -time.Minute))},
		{"is not a CA", issue(func(c *pkitest.CA) { c.Cert.IsCA = false })},
		{"is not a CA", issue(func(c *pkitest.CA) { c.Cert.KeyUsage = x509.KeyUsageDigitalSignature })},
		{`tls.key is not the unencrypted key of "CN=good"`, edit("tls.key", root.SecretData(t)["tls.key"])},
		{"tls.crt: it is truncated", edit("tls.crt", slices.Concat(good.PEM(), root.PEM()[:100]))},
		{"does not verify", edit("ca.crt", pkitest.NewRoot(t, "other").PEM())},
		{`the root of "CN=good" is unknown`, edit("ca.crt", nil)},
		{"only certificates are allowed", edit("ca.crt", good.SecretData(t)["tls.key"])},
		{"unsupported RSA key", issue(pkitest.WithRSA(t, 1024))},
		{"unsupported Ed25519 key", issue(func(c *pkitest.CA) { c.Key = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)) })},
		{"exclude the trust domain", under(func(c *pkitest.CA) { c.Cert.PermittedURIDomains = []string{"other.example"} })},
		{"exclude the trust domain", issue(func(c *pkitest.CA) {
			c.Cert.PermittedURIDomains = []string{testDomain[strings.Index(testDomain, ".")+1:]}
		})},
		{"exclude the trust domain", issue(func(c *pkitest.CA) { c.Cert.ExcludedURIDomains = []string{testDomain} })},
		{"mesh.example", issue(func(c *pkitest.CA) { c.Cert.PermittedDNSDomains = []string{"other.example"} })},
		{"for both clients and servers", issue(func(c *pkitest.CA) { c.Cert.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} })},
		{"has the serial number 7,", issue(func(c *pkitest.CA) {
			c.Cert.ExtraExtensions = []pkix.Extension{{Id: []int{2, 5, 29, 35}, Value: []byte{0x30, 5, 0xa1, 0, 0x82, 1, 7}}}
		})},
		{"Envoy ignores anyExtendedKeyUsage", issue(pkitest.WithUsages(x509.ExtKeyUsageAny))},
		{`do not permit the directoryName "CN=bad"`, under(pkitest.WithPermitted(false, pkitest.EncodeDirectoryName("Example")))},
		{"path length", under(func(c *pkitest.CA) { c.Cert.MaxPathLenZero = true })},
		{"of another trust domain", under(func(c *pkitest.CA) { c.Cert.URIs = []*url.URL{mustParseURL(t, "spiffe://other.example")} })},
	} {
		store := &memoryStore{}
		fresh := startCA(t, store, withSecret(tt.data))
		csr, _ := ecdsaCSR(t)
		if _, err := fresh.Sign(t.Context(), identity.SignRequest{Identity: testIdentity("a"), CSR: csr}); err == nil || errors.Is(err, identity.ErrRefused) {
			t.Errorf("%s: a new mesh signs: %v", tt.want, err)
		}
		setCompany(t, fresh, withSecret(good.SecretData(t)))
		setCompany(t, fresh, withSecret(tt.data))
		for _, ca := range []*identity.CA{fresh, startCA(t, store, withSecret(tt.data))} {
			s := ca.Describe().CA
			if got := strings.Join(s.Refusals, "\n"); !strings.HasPrefix(got, "Secret mesh/issuer is refused: ") || !strings.Contains(got, tt.want) || !strings.Contains(got, "the last good CA stays in use") {
				t.Errorf("refusals %q, want %q", got, tt.want)
			}
			if err := ca.Apply(rotation.Request{Step: rotation.Start, Revision: s.Revision()}); err == nil || !signAndVerify(t, ca)[1].Equal(good.Cert) {
				t.Errorf("%s: the last good CA is not kept: %v", tt.want, err)
			}
		}
	}
}

// A renewed intermediate signs once it has been valid for five minutes, even if the signer restarts. Another root waits
// for a rotation, and an expired CA signs nothing.
func TestCompanyRenewal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		root := pkitest.NewRoot(t, "root")
		store := &memoryStore{}
		ca := startCA(t, store, withSecret(root.Issue(t, "first").SecretData(t)))
		second := withSecret(root.Issue(t, "second", pkitest.WithValidity(0, time.Hour)).SecretData(t))
		for _, pause := range []time.Duration{5*time.Minute - time.Second, time.Second} {
			var out strings.Builder
			s := startCA(t, store, second).Describe().CA
			if err := (rotation.Report{CA: s}).Print(&out, time.Now()); err != nil || s.Signing.Subject != "CN=first" ||
				!strings.Contains(out.String(), "The renewed CA takes over at 2000-01-01T00:05:00Z") || strings.Contains(out.String(), "Warning") {
				t.Errorf("while it waits: %v\n%s", err, &out)
			}
			time.Sleep(pause)
		}
		if s := setCompany(t, ca, second); s.Signing.Subject != "CN=second" || s.Pending != "" || s.Renewal != (rotation.Renewal{}) || s.Phase != rotation.Steady {
			t.Errorf("after five minutes: %+v", s)
		}
		other := withSecret(pkitest.NewRoot(t, "other").SecretData(t))
		if s := setCompany(t, ca, other); s.Signing.Subject != "CN=second" || len(s.Roots) != 1 || !strings.Contains(s.Pending, "`ca rotate` moves to it") {
			t.Errorf("another root: %+v", s)
		}
		time.Sleep(50 * time.Minute)
		if problems, warnings := ca.Describe().CA.Evaluate(time.Now()); len(problems) > 0 || !strings.Contains(fmt.Sprint(warnings), `"CN=second" expires at`) {
			t.Errorf("before the expiry: %q, %q", problems, warnings)
		}
		time.Sleep(time.Hour)
		csr, _ := ecdsaCSR(t)
		_, err := ca.Sign(t.Context(), identity.SignRequest{Identity: testIdentity("a"), CSR: csr})
		if problems, _ := ca.Describe().CA.Evaluate(time.Now()); err == nil || len(problems) != 1 {
			t.Errorf("after the expiry: %v, %q", err, problems)
		}
		takeSteps(t, ca, rotation.Start, rotation.Switch, rotation.Retire)
		signAndVerify(t, ca)
	})
}

// A renewed intermediate does not wait if it is backdated, or if the old intermediate cannot serve for that long.
func TestCompanyRenewalWithoutDelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		root := pkitest.NewRoot(t, "root")
		for name, tt := range map[string]struct{ oldUntil, newFrom, want time.Duration }{
			"backdated":        {time.Hour, -time.Hour, 0},
			"old expires soon": {3 * time.Minute, 0, time.Minute},
			"old expires now":  {time.Second, 0, 0},
		} {
			ca := startCA(t, &memoryStore{}, withSecret(root.Issue(t, "old", pkitest.WithValidity(-time.Hour, tt.oldUntil)).SecretData(t)))
			renewed := withSecret(root.Issue(t, "new", pkitest.WithValidity(tt.newFrom, time.Hour)).SecretData(t))
			if s := setCompany(t, ca, renewed); tt.want > 0 && time.Until(s.Renewal.At) != tt.want {
				t.Errorf("%s: %+v", name, s)
			}
			time.Sleep(tt.want)
			if s := setCompany(t, ca, renewed); s.Signing.Subject != "CN=new" {
				t.Errorf("%s: %+v", name, s)
			}
		}
	})
}

// If an earlier release has stored a CA that Envoy rejects, the status says so, and its replacement does not wait.
func TestCompanyRejectedByEnvoy(t *testing.T) {
	t.Parallel()
	root := pkitest.NewRoot(t, "root")
	bad := root.Issue(t, "bad", pkitest.WithUsages(x509.ExtKeyUsageAny)).SecretData(t)
	stored := fmt.Appendf(nil, `{"issuers": [{"role": "signing", "chain": %q, "key": %q}]}`, slices.Concat(bad["tls.crt"], bad["ca.crt"]), bad["tls.key"])
	ca := startCA(t, &memoryStore{data: identity.Stored{Company: stored}}, withSecret(bad))
	if got := strings.Join(ca.Describe().CA.Refusals, ""); !strings.Contains(got, "Envoy rejects the CA in use too") {
		t.Errorf("the refusal is %q", got)
	}
	if s := setCompany(t, ca, withSecret(root.Issue(t, "good").SecretData(t))); s.Signing.Subject != "CN=good" {
		t.Errorf("%+v", s)
	}
}

// The expiry of the root, or of an intermediate in between, is announced although the CA expires first.
func TestCompanyAncestorExpiry(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	aged, young, short := pkitest.WithValidity(-3000*day, 29*day), pkitest.WithValidity(-day, 3000*day), pkitest.WithValidity(-day, 9*day)
	for want, options := range map[string][2]pkitest.Option{`"CN=root", which`: {aged, short}, `"CN=division", which`: {young, aged}, "": {young, short}} {
		issuer := pkitest.NewRoot(t, "root", options[0]).Issue(t, "division", options[1]).Issue(t, "issuer", pkitest.WithValidity(-time.Hour, day))
		_, warnings := startCA(t, &memoryStore{}, withSecret(issuer.SecretData(t))).Describe().CA.Evaluate(time.Now())
		if got := strings.Join(model.ListMessages(warnings), ""); !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("the warnings are %q, want %q", got, want)
		}
	}
}

// A root that Envoy could mistake for the current root is refused, both as an extra root and as the target of a rotation.
func TestCompanyAmbiguousRoots(t *testing.T) {
	t.Parallel()
	company := withSecret(pkitest.NewRoot(t, "root").Issue(t, "issuer", pkitest.WithExtension(35, false, pkitest.EncodeSequence())).SecretData(t))
	ca, twin := startCA(t, &memoryStore{}, company), pkitest.NewRoot(t, "root")
	company.ExtraRoots = identity.Input{Where: "extra", Data: map[string][]byte{"a.pem": twin.PEM()}}
	if s := setCompany(t, ca, company); len(s.Roots) != 1 || len(s.Refusals) != 1 {
		t.Errorf("%+v", s)
	}
	setCompany(t, ca, withSecret(twin.SecretData(t)))
	if err := tryStep(ca, rotation.Start); !strings.Contains(fmt.Sprint(err), "two CAs have the subject") {
		t.Errorf("the rotation: %v", err)
	}
}

// Envoy matches key identifiers, so a root that was renewed with another identifier needs a rotation, and a new intermediate.
func TestCompanyKeyIdentifier(t *testing.T) {
	t.Parallel()
	root := pkitest.NewRoot(t, "root")
	renewed := pkitest.NewRoot(t, "root", func(c *pkitest.CA) { c.Key, c.Cert.SubjectKeyId = root.Key, []byte{1} })
	data := root.Issue(t, "first").SecretData(t)
	ca := startCA(t, &memoryStore{}, withSecret(data))
	data["ca.crt"] = renewed.PEM()
	if s := setCompany(t, ca, withSecret(data)); !strings.Contains(strings.Join(s.Refusals, ""), `Authority Key Identifier of "CN=first"`) {
		t.Errorf("the old intermediate under the new root: %+v", s)
	}
	data["ca.crt"] = slices.Concat(renewed.PEM(), root.PEM())
	if s := setCompany(t, ca, withSecret(data)); len(s.Refusals) > 0 || s.Pending != "" {
		t.Errorf("the old intermediate under both roots: %+v", s)
	}
	if s := setCompany(t, ca, withSecret(renewed.Issue(t, "second").SecretData(t))); s.Signing.Subject != "CN=first" || s.Pending == "" {
		t.Errorf("a new intermediate: %+v", s)
	}
	if s := takeSteps(t, ca, rotation.Start); len(s.Roots) != 2 {
		t.Errorf("started: %+v", s)
	}
}

// A new mesh publishes no extra roots before it has a CA, because its registrars would become Ready.
func TestExtraRootsWithoutIssuer(t *testing.T) {
	t.Parallel()
	company := withSecret(nil)
	company.ExtraRoots = identity.Input{Where: "extra", Data: map[string][]byte{"a.pem": pkitest.NewRoot(t, "extra").PEM()}}
	ca := startCA(t, &memoryStore{}, company)
	if b := ca.Describe(); len(b.Roots) > 0 {
		t.Errorf("without a CA: %+v", b.CA)
	}
	company.Issuer.Data = pkitest.NewRoot(t, "root").SecretData(t)
	if s := setCompany(t, ca, company); len(s.Roots) != 2 {
		t.Errorf("with a CA: %+v", s)
	}
}

// Extra roots are trusted with any CA. Their last good version survives a bad edit and a restart.
func TestExtraRoots(t *testing.T) {
	t.Parallel()
	with := func(text []byte) identity.Company {
		return identity.Company{ExtraRoots: identity.Input{Where: "ConfigMap mesh/extra", Data: map[string][]byte{"a.pem": text}}}
	}
	store, extra := &memoryStore{}, pkitest.NewRoot(t, "extra")
	takeSteps(t, startCA(t, store, with(extra.PEM())), rotation.Start, rotation.Switch, rotation.Retire)
	leaf := extra.Issue(t, "leaf", func(c *pkitest.CA) { c.Cert.IsCA = false })
	for _, bad := range [][]byte{[]byte("none"), leaf.PEM(), bytes.Repeat(extra.PEM(), 17)} {
		if b := startCA(t, store, with(bad)).Describe(); len(b.Roots) != 2 || !bytes.Contains(b.PEM(), extra.PEM()) || len(b.CA.Refusals) != 1 {
			t.Errorf("%+v", b.CA)
		}
	}
	if b := startCA(t, store, identity.Company{}).Describe(); len(b.Roots) != 1 || len(store.data.Company) > 0 {
		t.Errorf("without the setting: %+v", b.CA)
	}
}

// No Secret and no stored state makes the CA panic, and a CA that has accepted them can be loaded again.
func FuzzCompany(f *testing.F) {
	data := pkitest.NewRoot(f, "root").Issue(f, "issuer").SecretData(f)
	seed := &memoryStore{}
	startCA(f, seed, withSecret(data))
	f.Add(data["tls.crt"], data["tls.key"], data["ca.crt"], seed.data.Company)
	f.Add(data["ca.crt"], []byte{}, []byte("x"), []byte(`{"issuers": [{}]}`))
	f.Fuzz(func(t *testing.T, chain, key, root, stored []byte) {
		company := withSecret(map[string][]byte{"tls.crt": chain, "tls.key": key, "ca.crt": root})
		company.ExtraRoots = identity.Input{Where: "extra", Data: map[string][]byte{"a": root}}
		store := &memoryStore{data: identity.Stored{Company: stored}}
		if first, second := startCA(t, store, company).Describe(), startCA(t, store, company).Describe(); !first.Equal(second) {
			t.Errorf("%+v, and after a restart %+v", first.CA, second.CA)
		}
	})
}

// A certificate names each CA above it whose key slows handshakes down, including the root.
func TestSlowCAs(t *testing.T) {
	t.Parallel()
	p384, p521 := pkitest.WithCurve(t, elliptic.P384()), pkitest.WithCurve(t, elliptic.P521())
	for want, issuer := range map[string]*pkitest.CA{
		``:                                    pkitest.NewRoot(t, "root", pkitest.WithRSA(t, 2048)).Issue(t, "low"),
		`"CN=root" (P-384)`:                   pkitest.NewRoot(t, "root", p384).Issue(t, "low"),
		`"CN=low" (P-384), "CN=root" (P-521)`: pkitest.NewRoot(t, "root", p521).Issue(t, "low", p384),
	} {
		m, err := identity.NewManager(identity.ManagerConfig{Signer: startCA(t, &memoryStore{}, withSecret(issuer.SecretData(t))), Log: discardLogger()})
		if err != nil {
			t.Fatal(err)
		}
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() { _ = m.Run(t.Context()) }) // only a pushing source makes it fail
		if svid, err := m.Ensure(t.Context(), testIdentity("a")); err != nil || strings.Join(svid.SlowCAs, ", ") != want {
			t.Errorf("got %q, %v; want %s", svid.SlowCAs, err, want)
		}
	}
}
