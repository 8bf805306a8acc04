package rotation

import (
	"fmt"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Phase is how far a rotation has come.
type Phase string

const (
	// Steady means that no rotation is in progress.
	Steady Phase = "steady"
	// Trusting means that the new root is published, and the old CA still signs.
	Trusting Phase = "trusting"
	// Reissuing means that the new CA signs, and the old root is still published.
	Reissuing Phase = "reissuing"
)

// Kind is the origin of an issuer.
type Kind string

const (
	// Builtin is a root that the mesh has created.
	Builtin Kind = "builtin"
	// Secret is a company's CA from a Kubernetes Secret.
	Secret Kind = "secret"
)

// Issuer is a CA that signs the pods' certificates, before, during or after a rotation.
type Issuer struct {
	// ID identifies the certificate chain, so it changes when an intermediate is renewed.
	ID      string `json:"id"`
	Kind    Kind   `json:"kind"`
	Subject string `json:"subject"`
	// Root is the ID of the root to which the chain leads.
	Root string `json:"root"`
	// NotBefore and NotAfter are from the certificate of the chain that expires first, including the root.
	NotBefore time.Time `json:"notBefore"`
	NotAfter  time.Time `json:"notAfter"`
	// Ancestor is the root, or an intermediate above the CA whose expiry needs attention before the root's.
	Ancestor Certificate `json:"ancestor,omitzero"`
}

// Certificate is one certificate of an issuer's chain.
type Certificate struct {
	Subject   string    `json:"subject"`
	NotBefore time.Time `json:"notBefore"`
	NotAfter  time.Time `json:"notAfter"`
}

// Renewal is a renewed CA that does not sign yet, because nodes whose clocks are behind would reject it.
type Renewal struct {
	Issuer Issuer `json:"issuer"`
	// At is when it replaces the CA with the same root.
	At time.Time `json:"at"`
}

// Root is a trusted root certificate.
type Root struct {
	// ID identifies the subject, the key and the Subject Key Identifier.
	ID       string    `json:"id"`
	Subject  string    `json:"subject"`
	NotAfter time.Time `json:"notAfter"`
	// Extra is set if the root is among the configured extra roots, which no rotation removes.
	Extra bool `json:"extra,omitempty"`
}

// Status is the state of a mesh's CA. It contains no secrets. The zero value means that the state is unknown.
type Status struct {
	Phase Phase `json:"phase"`
	// Automatic is set if the CA has started the rotation, and takes its steps on a schedule.
	Automatic bool `json:"automatic,omitempty"`
	// Signing is zero while a new mesh waits for its Secret. Next is set in Trusting, and Previous in Reissuing.
	Signing  Issuer `json:"signing,omitzero"`
	Next     Issuer `json:"next,omitzero"`
	Previous Issuer `json:"previous,omitzero"`
	Roots    []Root `json:"roots"`
	// Renewal is zero unless a renewed CA is waiting.
	Renewal Renewal `json:"renewal,omitzero"`
	// Refusals say why the configured Secret or extra roots are not used.
	Refusals []string `json:"refusals,omitempty"`
	// Pending says why the configuration takes effect only with a rotation.
	Pending string `json:"pending,omitempty"`
}

// Revision identifies the step that a rotation has reached.
func (s Status) Revision() string {
	return s.Previous.Root + "/" + s.Signing.Root + "/" + s.Next.Root
}

// target returns the issuer that remains after the rotation.
func (s Status) target() Issuer {
	if s.Phase == Trusting {
		return s.Next
	}
	return s.Signing
}

// An issuer is about to expire when less than expiryPercent of its lifetime, and less than expiryNotice, is left.
// cert-manager renews much earlier by default. The alerts PortolanIssuerExpiring and PortolanRootExpiring use the same values.
const (
	expiryPercent = 15
	expiryNotice  = 30 * 24 * time.Hour
)

// ComputeNoticeTime returns from when the certificate is about to expire.
func (c Certificate) ComputeNoticeTime() time.Time {
	return c.NotAfter.Add(-min(expiryNotice, c.NotAfter.Sub(c.NotBefore)/100*expiryPercent))
}

// Evaluate returns what breaks calls, and what needs attention, each with its fix.
func (s Status) Evaluate(now time.Time) (problems, warnings []model.Problem) {
	for _, text := range s.Refusals {
		warnings = append(warnings, model.Problem{Cause: text})
	}
	if s.Pending != "" {
		warnings = append(warnings, model.Problem{Cause: s.Pending})
	}
	if s.Phase != Steady && s.Phase != "" && !s.Automatic {
		warnings = append(warnings, model.Problem{Cause: fmt.Sprintf("the rotation to root %s is not finished: `ca rotate` continues it", s.target().Root)})
	}
	i := s.Signing
	const fix = "renew it, or replace it with `ca rotate`"
	switch {
	case i.ID == "":
	case !now.Before(i.NotAfter):
		problems = append(problems, model.Problem{Cause: fmt.Sprintf("the CA %q expired at %s", i.Subject, formatTime(i.NotAfter)), Fix: fix})
	case now.After(Certificate{NotBefore: i.NotBefore, NotAfter: i.NotAfter}.ComputeNoticeTime()):
		warnings = append(warnings, model.Problem{Cause: fmt.Sprintf("the CA %q expires at %s, and all certificates with it", i.Subject, formatTime(i.NotAfter)), Fix: fix})
	}
	// A short-lived intermediate expires first until shortly before its root does.
	if a := i.Ancestor; a.NotAfter.After(i.NotAfter) && now.Before(a.NotAfter) && now.After(a.ComputeNoticeTime()) {
		warnings = append(warnings, model.Problem{Cause: fmt.Sprintf("%q, which certifies the CA, expires at %s, and all certificates with it", a.Subject, formatTime(a.NotAfter)), Fix: fix})
	}
	return problems, warnings
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// Step is a change of the CA's state.
type Step string

const (
	// Start publishes a new root.
	Start Step = "start"
	// Switch makes the new CA sign.
	Switch Step = "switch"
	// Retire removes the old root, and deletes its key.
	Retire Step = "retire"
	// Abort undoes Start.
	Abort Step = "abort"
	// Replace drops all issuers in favor of a new issuer, without an overlap.
	Replace Step = "replace"
)

// Request asks the CA to take a step.
type Request struct {
	Step Step `json:"step"`
	// Revision is the state that the requester has observed. In any other state the CA refuses the request, so a
	// repeated or late request cannot skip a check.
	Revision string `json:"revision"`
	// To selects the new issuer for Start and Replace. It is required if the configuration calls for another kind of CA.
	To Kind `json:"to,omitempty"`
}
