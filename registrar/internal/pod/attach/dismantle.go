package attach

import (
	"errors"
	"io/fs"
	"os"
	"slices"

	"github.com/portolan-mesh/portolan/api/cni/spool"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Dismantle permanently removes the mesh from this node. Every pod keeps running without its capture and its packet
// filter. All pins are removed, because no DEL arrives for them once the plugin is out of the chain. The spool
// and the run marker are removed too. Dismantle continues after errors and returns them all.
//
// Call it when the plugin is out of the chain, nothing else is running and no ADD is being served. It needs only DB,
// Log, the directories, Rules, Filters and Pins in Config.
func (m *Manager) Dismantle() error {
	pods := m.Pods()
	keys := make([]model.AttachmentKey, 0, len(pods))
	for _, p := range pods {
		keys = append(keys, p.Key)
	}
	for _, e := range m.files.scanNotes(m.cfg.NetnsDir) {
		if req := e.Note.GetAttached(); req != nil && !slices.Contains(keys, model.KeyOf(req.GetAttachment())) {
			pods = append(pods, model.Pod{Key: model.KeyOf(req.GetAttachment()), Netns: req.GetNetns()})
		}
	}
	errs := []error{m.filters.dismantle(pods)}
	for _, p := range pods {
		errs = append(errs, m.cfg.Rules.Remove(p), m.cfg.Pins.Unpin(p.Key))
	}
	if err := os.Remove(spool.MarkerPath(m.cfg.NetnsDir)); !errors.Is(err, fs.ErrNotExist) {
		errs = append(errs, err)
	}
	errs = append(errs, os.RemoveAll(m.cfg.SpoolDir), m.store.remove(keys...))
	m.log.Info("mesh removed from the node's pods, which keep running", "pods", len(keys))
	return errors.Join(errs...)
}
