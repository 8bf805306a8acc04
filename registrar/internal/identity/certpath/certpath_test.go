package certpath_test

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/identity/certpath"
	"github.com/portolan-mesh/portolan/scripts/harness/pkitest"
)

// A chain cannot make the verifier compare names without limit.
func TestComparisonsAreLimited(t *testing.T) {
	t.Parallel()
	name := pkitest.EncodeDirectoryName("a")
	constraints := pkitest.EncodeSequence(pkitest.EncodeTagged(0, bytes.Repeat(pkitest.EncodeSequence(name), 200)))
	root := pkitest.NewRoot(t, "root", pkitest.WithExtension(30, true, constraints))
	issuer := root.Issue(t, "", pkitest.WithExtension(17, false, pkitest.EncodeSequence(bytes.Repeat(name, 200))))
	if _, err := certpath.Verify([]*x509.Certificate{issuer.Cert}, []*x509.Certificate{root.Cert}, x509.VerifyOptions{}); err == nil || !strings.Contains(err.Error(), "need 40000 comparisons") {
		t.Error(err)
	}
}

// No constraint, name or key identifier causes a panic. Peers choose all three.
func FuzzCheckForEnvoy(f *testing.F) {
	root := pkitest.NewRoot(f, "root", pkitest.WithPermitted(true, pkitest.EncodeDirectoryName("a")))
	issuer := root.Issue(f, "issuer")
	leaf := issuer.IssueSVID(f, "spiffe://td/a")
	for _, name := range [][]byte{pkitest.EncodeDirectoryName("a"), pkitest.EncodeUPN("a@b"), []byte("\x86\x05a://b"), []byte("\x81\x03a@b")} {
		f.Add(pkitest.EncodeSequence(pkitest.EncodeTagged(0, pkitest.EncodeSequence(name))), pkitest.EncodeSequence(name), issuer.Cert.RawSubject)
	}
	f.Fuzz(func(_ *testing.T, constraints, names, subject []byte) {
		upper, lower := *root.Cert, *issuer.Cert
		upper.Extensions = []pkix.Extension{{Id: []int{2, 5, 29, 30}, Value: constraints}}
		lower.Extensions = []pkix.Extension{{Id: []int{2, 5, 29, 17}, Value: names}, {Id: []int{2, 5, 29, 35}, Value: constraints}}
		lower.RawSubject = subject
		path := []*x509.Certificate{leaf.Cert, &lower, &upper}
		_, _ = certpath.CheckForEnvoy(path), certpath.CheckKeyIDs(path)
	})
}
