package attach

import ()

// probeKernel runs Probe and stores the result.
func (m *Manager) probeKernel() {
	if m.cfg.Probe == nil {
		return
	}
	err := m.cfg.Probe()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unsupported = err
}

// lastProbeError returns the kernel feature that the last probe found missing, or nil.
func (m *Manager) lastProbeError() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.unsupported
}

// Missing returns the reason why an Add would have to wait, or "" if it would not. CNI STATUS reports the reason.
func (m *Manager) Missing() string {
	if err := m.lastProbeError(); err != nil {
		return err.Error()
	}
	if s := m.cfg.Mesh.Missing(); s != "" {
		return s
	}
	return m.cfg.Names.Missing()
}
