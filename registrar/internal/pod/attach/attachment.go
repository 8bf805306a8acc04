package attach

import (
	"cmp"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// phase is the lifecycle state of an attachment.
type phase uint8

// The phases, in order.
const (
	// attaching means that the ADD or adoption is in progress.
	attaching phase = iota
	// attached means that the listeners were confirmed listening, by this process or an earlier one.
	attached
	// leaving means that the attachment is being torn down. It is not published in this phase.
	leaving
)

// String returns the phase in one word.
func (p phase) String() string {
	return [...]string{attaching: "attaching", attached: "attached", leaving: "leaving"}[p]
}

// attachment is one pod and its state. Guarded by table.mu.
type attachment struct {
	pod   model.Pod
	phase phase
	// heldIdentity is the identity on which this attachment holds a reference. While it is set, the publisher and the
	// mesh DNS know the pod. It is zero for a stored pod that has not been restored.
	heldIdentity model.Identity
	// mirrorMissingSince is when a sweep first found a static pod's mirror missing. It is used only if this process has
	// never seen the mirror.
	mirrorMissingSince time.Time
	// misses counts the consecutive sweeps that found the netns gone.
	misses int
	// generation is the generation of the last published record. It is 1 if an earlier process published the record,
	// and 0 if there is no record or it was withdrawn.
	generation uint64
	// state is the last state of the listen table. unread is true if an earlier process published the pod and this
	// process has not read the table yet.
	state  PortState
	unread bool
	// workload is the pod in the Kubernetes API. It is nil in standalone mode, and until the watch delivers the pod.
	// readySince is when the pod last became Ready.
	workload   *model.Workload
	readySince time.Time
	// captured says how the pod's capture recognizes TCP ports. It is nil if an earlier process programmed the capture.
	// Its Ports are nil if the elements of the sets are unknown.
	captured *model.TCPCapture
	// needsSets is true if the plugin that last asked about the pod cannot use the port map.
	needsSets bool
	// unconfirmed are ports that are published as UNHEALTHY even if they listen. These are ports that are about to be
	// removed and, until Envoy acknowledges the change, new ports of a running pod and ports that switch to loopback.
	unconfirmed []uint16
	// unsaved is true if the pod's hops have changed since they were stored.
	unsaved bool
	// announced is true if the pod's record has model.ServicesKey. It is set last when the pod joins, and cleared first
	// when it leaves.
	announced bool
	// joined is when the pod last changed its model.ServicesState in this process. mayBeLate is true from its joining until
	// lateResets has repeated its reset.
	joined    time.Time
	mayBeLate bool
	// staleCapture is true if the pod's capture may belong to another model.ServicesState.
	staleCapture bool
	// callsReset is true if transition.resetCalls has run since the pod last left model.ServicesOn.
	callsReset bool
	access     accessState
	// confirmed holds the pod's previous listeners while transition.openInbound adds one.
	confirmed *model.PodServices
}

// limitMode returns the mode that the pod's confirmed listeners support on a node with this mode.
func (a *attachment) limitMode(node model.PortMode) model.PortMode {
	return cmp.Or(a.confirmed, &a.pod.Services).LimitMode(node)
}

// isRegistered reports whether this process has registered the pod with the publisher and the mesh DNS.
func (a *attachment) isRegistered() bool { return a.heldIdentity != model.Identity{} }

// newStoredAttachment returns an attachment that an earlier process created. Either its listeners were confirmed, or
// its ADD failed and the plugin's DEL is in the spool. Its ports stay published unchanged until the listen table is
// read. If it is removed before that, they must still be withdrawn.
func newStoredAttachment(pod model.Pod) *attachment {
	a := &attachment{
		pod: pod, phase: attached, unread: true, access: accessState{unapplied: true},
		announced: pod.Services.State == model.ServicesOn, staleCapture: pod.Services.HasListeners(),
	}
	if pod.HasRecord() {
		a.generation = 1
	}
	return a
}
