package stats

import (
	"crypto/sha256"
	"encoding/hex"

	"github.com/portolan-mesh/portolan/api/access"
)

// The registrar stores no paths, so Envoy itself tries a dry run with request entries, and counts the results.
const (
	// DryRunRequests is the counter of the requests that the enforced rule admitted to a port whose dry run has request
	// entries. Besides CallTag it has DryRunEntryTag and DryRunResultTag.
	DryRunRequests = "access_dry_run_requests"
	// DryRunEntryTag holds a result of NameDryRunEntry.
	DryRunEntryTag = "entry"
	// DryRunResultTag is DryRunAllowed if the dry run admits the request too.
	DryRunResultTag = "result"
	DryRunAllowed   = "allowed"
)

// NameDryRunEntry returns the name under which Envoy counts the requests that one of a port's request entries decides, or the
// ambiguous requests if r is nil. The name changes with any of the port's entries, so counting starts again.
func NameDryRunEntry(e access.Entry, r *access.RequestEntry) string {
	name := "ambiguous"
	if r != nil {
		name = r.Format(e.Port)
	}
	digest := sha256.Sum256([]byte(e.String() + "\n" + name))
	return hex.EncodeToString(digest[:8])
}
