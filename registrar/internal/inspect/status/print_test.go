package status

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A pod's listeners are printed once, whether or not a problem names them.
func TestListenersArePrintedOnce(t *testing.T) {
	t.Parallel()
	const listeners = "the application listens on port 81"
	for reason, detail := range map[string]string{model.ReasonNotListening: listeners, model.ReasonTargetClosed: listeners, "NoMeshDNS": ""} {
		doc := Document{Attachments: []Attachment{{
			Addresses: []netip.Addr{netip.MustParseAddr("10.1.0.2")}, Listeners: "port 81",
			Problems: []Problem{{Reason: reason, Message: model.Problem{Cause: "broken", Detail: detail}}},
		}}}
		var out strings.Builder
		if doc.printPods(&out); strings.Count(out.String(), listeners) != 1 {
			t.Errorf("%s: got\n%s", reason, out.String())
		}
	}
}
