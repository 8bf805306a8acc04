package identity

import (
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// entry is an identity that is in use or lingering (see ManagerConfig.Linger).
type entry struct {
	id model.Identity
	// issuing holds a token while a goroutine obtains a certificate for the entry.
	issuing chan struct{}

	// pushed is true if the source is a Pusher.
	pushed bool
	// created is when the first user asked for a certificate.
	created time.Time

	// Guarded by Manager.mu.
	users int
	// lingersUntil is valid while there are no users.
	lingersUntil time.Time
	// changePending is true if the source reported a change that has not been read yet.
	changePending bool
	svid          SVID // ChainPEM is empty until the first SVID is installed
	ticket        uint64
	// untrusted is true if the bundle no longer trusts svid.
	untrusted bool
	// retryAt is the earliest time of the next renewal.
	retryAt  time.Time
	failures int
}

// isLingering reports whether the entry has no users. The caller holds Manager.mu.
func (e *entry) isLingering() bool { return e.users == 0 }

// hasSVID reports whether the entry has an SVID. The caller holds Manager.mu.
func (e *entry) hasSVID() bool { return len(e.svid.ChainPEM) > 0 }
