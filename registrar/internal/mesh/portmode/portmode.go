// Package portmode stores the node's value of the setting services.port, so that a restart without the flag keeps it.
package portmode

import (
	"cmp"
	"log/slog"

	bolt "go.etcd.io/bbolt"

	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The bucket in state.db, and its only key.
const (
	bucket    = "services_port"
	recordKey = "mode"
)

// record is the stored mode. It is empty after an uninstallation.
type record struct{ Mode model.PortMode }

// Resolve returns the configured mode, or else the stored mode, or else the default. It stores the result. configured is
// empty without the flag, and hasPods reports whether db holds any pod.
func Resolve(db *bolt.DB, configured model.PortMode, hasPods bool, log *slog.Logger) (model.PortMode, error) {
	records, err := state.OpenRecords[record](db, bucket, log)
	if err != nil {
		return "", err
	}
	stored, err := records.Load(func(string, record) error { return nil })
	if err != nil {
		return "", err
	}
	var previous model.PortMode
	switch {
	case len(stored) > 0:
		previous = stored[0].Mode
	case hasPods:
		previous = model.PortMode15009 // the stored data of formats 1 to 3 has no record, and its pods use that port
	}
	// The stored data of formats 4 to 9 can have the value "both", which dialed target ports too.
	if previous != "" && previous.Validate() != nil {
		log.Warn("stored value of services.port is not supported", "stored", string(previous), "value", string(cmp.Or(configured, model.PortModeTarget)),
			"hint", "set services.port (--services-port) to the same value on all nodes")
		previous = ""
	}
	mode := cmp.Or(configured, previous, model.PortModeTarget)
	if err := records.Save(map[string]record{recordKey: {mode}}); err != nil { // a registrar must be able to run on a full disk
		log.Warn("cannot store the value of services.port", "error", err)
	}
	log.Info("port for Kubernetes Services selected", "value", string(mode))
	return mode, nil
}

// Forget makes the next registrar that uses db start like a new installation.
func Forget(db *bolt.DB, log *slog.Logger) error {
	records, err := state.OpenRecords[record](db, bucket, log)
	if err != nil {
		return err
	}
	return records.Save(map[string]record{recordKey: {}})
}
