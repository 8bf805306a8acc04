package identity

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/identity/rotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Progress is what a Manager has passed to its callbacks.
type Progress struct {
	// CA is the state that came with the bundle.
	CA rotation.Status
	// Roots are the IDs of the bundle's roots.
	Roots []string
	// Issuers has the ID of each SVID's issuer, or "" if the identity has no SVID yet.
	Issuers map[model.Identity]string
}

// ReportProgress reads the source's bundle, so that a rotation does not wait for the next periodic read. It returns
// once the callbacks have received everything that the result describes. If only the last known roots are available,
// it returns both the result and an error.
func (m *Manager) ReportProgress(ctx context.Context) (Progress, error) {
	done, err := m.beginFetch(ctx)
	if err != nil {
		return Progress{}, err
	}
	defer done()
	bundle, err := m.fetchBundle(ctx)
	if err != nil {
		return Progress{}, err
	}
	p := Progress{CA: bundle.CA, Issuers: map[model.Identity]string{}}
	for _, root := range bundle.Roots {
		p.Roots = append(p.Roots, computeRootID(root))
	}
	m.mu.Lock()
	for id, e := range m.entries {
		p.Issuers[id] = e.svid.issuer
	}
	m.mu.Unlock()
	if bundle.Stale != nil {
		return p, fmt.Errorf("cannot read the current roots: %w", bundle.Stale)
	}
	return p, m.out.flush(ctx)
}

// SampleIssuers returns the newest SVID in use from each issuer, sorted by the issuers' IDs. It omits those that are known
// to be expired or untrusted.
func (m *Manager) SampleIssuers() []SVID {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, newest := m.cfg.Clock(), map[string]SVID{}
	for _, e := range m.entries {
		if s := e.svid; !e.isLingering() && !e.untrusted && s.NotAfter.After(now) && s.NotAfter.After(newest[s.issuer].NotAfter) {
			newest[s.issuer] = s
		}
	}
	return slices.SortedFunc(maps.Values(newest), func(a, b SVID) int { return strings.Compare(a.issuer, b.issuer) })
}
