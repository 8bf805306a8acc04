package identity

import "github.com/portolan-mesh/portolan/registrar/internal/model"

// loadStored returns the stored SVID of an entry if it is valid and trusted now.
func (m *Manager) loadStored(e *entry, bundle Bundle) (SVID, bool) {
	if m.cfg.Store == nil {
		return SVID{}, false
	}
	m.storeMu.Lock()
	defer m.storeMu.Unlock()
	data, err := m.cfg.Store.Get(storeKey(e.id))
	if err != nil {
		m.cfg.Log.Warn("cannot read a stored certificate; requesting a new one", "identity", e.id.SPIFFE(), "where", m.cfg.Store.Where(storeKey(e.id)), "error", err)
		return SVID{}, false
	}
	if data == nil {
		return SVID{}, false
	}
	s, err := decodeSVID(e.id, data, bundle, m.cfg.Clock())
	if err != nil {
		// Do not keep a copy of the damaged SVID: it contains a private key and can be reissued.
		m.cfg.Log.Warn("a stored certificate is unusable; requesting a new one", "identity", e.id.SPIFFE(), "where", m.cfg.Store.Where(storeKey(e.id)), "error", err)
		return SVID{}, false
	}
	return s, true
}

// storeSVID stores s while the entry is in use. If that fails, a new certificate
// is signed after the next restart.
func (m *Manager) storeSVID(e *entry, s SVID) {
	if m.cfg.Store == nil {
		return
	}
	m.storeMu.Lock()
	defer m.storeMu.Unlock()
	if !m.inUse(e.id, e) {
		return
	}
	if err := m.cfg.Store.Put(storeKey(e.id), s.encode()); err != nil {
		m.cfg.Log.Warn("cannot store a certificate; a new one will be requested after a restart", "svid", s, "error", err)
	}
}

// deleteStored removes the stored SVID of an identity, unless that is in use again.
func (m *Manager) deleteStored(id model.Identity) {
	if m.cfg.Store == nil {
		return
	}
	m.storeMu.Lock()
	defer m.storeMu.Unlock()
	if m.inUse(id, nil) {
		return
	}
	if err := m.cfg.Store.Delete(storeKey(id)); err != nil {
		m.cfg.Log.Warn("cannot remove a stored certificate", "identity", id.SPIFFE(), "error", err)
	}
}
