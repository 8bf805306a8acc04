package rotation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// pollInterval is the pause between two rounds of queries. It also precedes each step, so that the handshakes that
// began before the last node moved can finish.
const pollInterval = time.Second

// Mesh is a cluster or a single machine.
type Mesh interface {
	// ReadStatus returns the CA's state.
	ReadStatus(ctx context.Context) (Status, error)
	// QueryNodes makes every node read the CA's state, and returns their reports. It includes the nodes that do not
	// respond, with a Problem.
	QueryNodes(ctx context.Context) ([]Node, error)
	// Submit returns the CA's state after it has taken the step.
	Submit(ctx context.Context, r Request) (Status, error)
}

// Options are the choices of `ca rotate`.
type Options struct {
	To Kind
	// SkipNodes are not waited for.
	SkipNodes []string
	// PeersTrust is the ID of a root that, according to the user, all federated meshes trust.
	PeersTrust string
	// Immediate replaces the CA without an overlap, if Confirmed is set.
	Immediate, Confirmed bool
	// Abort undoes a rotation whose new CA has not signed yet.
	Abort bool
	// RootsCommand prints the mesh's roots, for messages.
	RootsCommand string
}

// ErrUnfinished marks an error after which the mesh keeps working in the step that it has reached.
var ErrUnfinished = errors.New("the rotation is not finished")

// Run starts a rotation unless one is in progress, and completes it. It writes the progress to out.
func Run(ctx context.Context, mesh Mesh, o Options, out io.Writer) error {
	r := runner{Options: o, mesh: mesh, out: out, printed: map[string]string{}}
	before, err := mesh.ReadStatus(ctx)
	if err != nil {
		return err
	}
	reason, err := r.findReasonToWait(ctx, before)
	if err != nil {
		return err
	}
	s := before
	if reason == "" {
		if s, err = r.begin(ctx, before); err != nil {
			return err
		}
		if s.Phase == Steady && s.Revision() == before.Revision() {
			reason = "the mesh already signs with the CA in the Secret (to replace the intermediate, renew it there)"
		}
	}
	if r.isOnlyWaiting = reason != ""; r.isOnlyWaiting {
		fmt.Fprintf(out, "Only waiting for the nodes, because %s.\n", reason)
	}
	return r.complete(ctx, s)
}

// runner holds the state of one Run.
type runner struct {
	Options
	mesh Mesh
	out  io.Writer
	// printed holds the last line about each subject, so that only changes are printed.
	printed map[string]string
	// waiting is what kept the rotation from its next step in the last complete round, or "".
	waiting string
	// isOnlyWaiting is set if the CA has no step to take for this command.
	isOnlyWaiting bool
}

// hasAborted reports whether this command has undone a rotation.
func (r *runner) hasAborted() bool { return r.Abort && !r.isOnlyWaiting }

// findReasonToWait returns why the command belongs to a rotation whose last step the CA has already taken, or "". Such
// a command must not start another rotation. Nothing delays an immediate replacement, because another key may have leaked.
func (r *runner) findReasonToWait(ctx context.Context, s Status) (string, error) {
	if s.Phase != Steady || r.Immediate || r.To != "" && r.To != s.Signing.Kind {
		return "", nil
	}
	if r.PeersTrust != "" && r.PeersTrust == s.Signing.Root && !r.Abort {
		return "--peers-trust names the root that is already in use", nil
	}
	nodes, err := r.mesh.QueryNodes(ctx)
	for _, n := range nodes {
		if id := n.findRemovedRoot(s); id != "" && !slices.Contains(r.SkipNodes, n.Name) {
			return n.Name + " still trusts the removed root " + id, nil
		}
	}
	return "", err
}

// begin takes the first step, if the options call for one.
func (r *runner) begin(ctx context.Context, s Status) (Status, error) {
	request := Request{Step: Start, Revision: s.Revision(), To: r.To}
	switch {
	case r.Abort:
		request.Step = Abort
	case r.Immediate:
		if err := r.confirmReplacement(); err != nil {
			return s, err
		}
		request.Step = Replace
	case s.Phase == Steady:
	case r.To != "" && r.To != s.target().Kind:
		fix := "finish it without --to"
		if s.Phase == Trusting && !s.Automatic {
			fix += ", or undo it with --abort"
		}
		return s, fmt.Errorf("--to=%s: a rotation to the %s CA is in progress; %s", r.To, s.target().Kind, fix)
	default:
		fmt.Fprintf(r.out, "Continuing the rotation to root %s.\n", s.target().Root)
		return s, nil
	}
	next, err := r.mesh.Submit(ctx, request)
	if err != nil && ctx.Err() != nil {
		return s, fmt.Errorf("%w: %w; the CA may have taken the step: see `ca status` before you repeat the command", ErrUnfinished, err)
	}
	return next, err
}

// confirmReplacement says what an immediate replacement breaks, and fails unless the user has accepted that.
func (r *runner) confirmReplacement() error {
	fmt.Fprint(r.out, "An immediate replacement has no overlap:\n"+
		"  - New connections between pods fail until both of their nodes have new certificates.\n"+
		"  - A node that cannot reach the signer is cut off, and keeps trusting the old root.\n"+
		"  - Calls to and from federated meshes fail until they have the new root. They trust the old root until they remove it.\n"+
		"  - Open connections stay open, including an attacker's. To close them, replace each Envoy and run `reconnect --outdated`.\n")
	if !r.Confirmed {
		return errors.New("nothing was changed: add --yes to replace the CA now")
	}
	return nil
}

// complete takes the remaining steps. Failed queries and requests are retried, because registrars and signers may restart.
// It takes no step after an abort, even if the CA has then started an automatic rotation.
func (r *runner) complete(ctx context.Context, s Status) error {
	target := s.target().Root
	for {
		r.printChange("step", "Waiting: "+r.describeWait(s)+".")
		nodes, isReady := r.observeNodes(ctx, s)
		if isReady && (s.Phase == Steady || r.Abort) {
			r.printResult(s, nodes)
			return nil
		}
		if peers := listPeers(nodes); isReady && s.Phase == Trusting && len(peers) > 0 && r.PeersTrust != target {
			return r.newPeersError(peers, target)
		}
		if !sleep.For(ctx, pollInterval) {
			return fmt.Errorf("%w: %w; %s", ErrUnfinished, r.explainStop(ctx), r.adviseAfterStop(s))
		}
		next, err := r.advance(ctx, s, isReady)
		switch {
		case err != nil && ctx.Err() == nil:
			r.printChange("CA", "  CA: "+joinLines(err.Error()))
		case err != nil:
		case next.target().Root != target:
			return fmt.Errorf("another command has changed the rotation's target from root %s to %s: see `ca status`", target, next.target().Root)
		case next.Revision() != s.Revision():
			clear(r.printed)
			s = next
		default:
			s = next
		}
	}
}

func (r *runner) describeWait(s Status) string {
	switch {
	case r.hasAborted():
		return "the nodes remove the root of the aborted rotation"
	case s.Phase == Steady && (r.Immediate || r.isOnlyWaiting):
		return "the nodes load the current roots and certificates"
	}
	return s.describeStep()
}

// adviseAfterStop says how to go on after Run has given up in the state s.
func (r *runner) adviseAfterStop(s Status) string {
	const follow = "the CA has taken its last step, and the nodes catch up by themselves: follow them with `ca status`"
	switch {
	case r.Immediate:
		return follow + ", and update the roots in any federated meshes now; repeating this command would replace the CA again"
	case r.Abort:
		return follow
	case s.Phase == Steady:
		return follow + "; repeating this command can start another rotation"
	}
	// The CA may have taken a step whose answer has not arrived.
	return "if `ca status` shows it in progress, run the command again to continue it"
}

// advance returns the CA's current state, after the next step if all nodes are ready for it.
func (r *runner) advance(ctx context.Context, observed Status, isReady bool) (Status, error) {
	s, err := r.mesh.ReadStatus(ctx)
	if err != nil || !isReady || s.Revision() != observed.Revision() {
		return s, err
	}
	step := Retire
	if s.Phase == Trusting {
		step = Switch
	}
	return r.mesh.Submit(ctx, Request{Step: step, Revision: s.Revision()})
}

// observeNodes prints the nodes' progress, and reports whether they are ready for the next step.
func (r *runner) observeNodes(ctx context.Context, s Status) (nodes []Node, isReady bool) {
	nodes, err := r.mesh.QueryNodes(ctx)
	if ctx.Err() != nil { // the reports only say that the queries were canceled
		return nil, false
	}
	var lagging []string
	moved := 0
	for _, n := range nodes {
		lag := joinLines(n.describeLag(s))
		switch {
		case lag == "":
			moved++
		case slices.Contains(r.SkipNodes, n.Name):
			lag = "skipped: " + lag
		default:
			lagging = append(lagging, n.Name)
		}
		r.printChange("node "+n.Name, "  "+n.Name+": "+cmp.Or(lag, "done"))
	}
	switch {
	case err != nil:
		r.waiting = "cannot list the nodes: " + joinLines(err.Error())
		r.printChange("nodes", "  "+r.waiting)
	case len(lagging) > 0:
		r.waiting = "still waiting for " + strings.Join(lagging, ", ")
		if s.Phase != Steady && !r.Abort {
			r.waiting += " (if a node is gone for good, delete its Node object, or pass --skip-node)"
		}
	case moved == 0:
		r.waiting = "no node has reported"
	default:
		r.waiting = ""
	}
	return nodes, r.waiting == ""
}

// explainStop returns why Run gives up, and what it has last waited for.
func (r *runner) explainStop(ctx context.Context) error {
	if r.waiting == "" {
		return context.Cause(ctx)
	}
	return fmt.Errorf("%w, %s", context.Cause(ctx), r.waiting)
}

// newPeersError stops the rotation before the new CA signs. A mesh cannot observe which roots its peers trust.
func (r *runner) newPeersError(peers []string, root string) error {
	return fmt.Errorf("%w: these federated meshes must trust the new root before it is used: %s\n"+
		"set this mesh's roots in their configuration to the output of: %s\n"+
		"when all their nodes have applied it, run the command again with --peers-trust=%s",
		ErrUnfinished, strings.Join(peers, ", "), r.RootsCommand, root)
}

func (r *runner) printResult(s Status, nodes []Node) {
	result := "Done: the mesh signs"
	if r.hasAborted() {
		result = "Aborted: the mesh still signs"
	}
	fmt.Fprintf(r.out, "%s with the %s CA %q, under root %s.\n", result, s.Signing.Kind, s.Signing.Subject, s.Signing.Root)
	for _, n := range nodes {
		if n.describeLag(s) != "" {
			fmt.Fprintf(r.out, "%s was skipped. Its connections to other nodes can fail until its registrar has caught up.\n", n.Name)
		}
	}
	for _, root := range s.Roots {
		if root.Extra && root.ID != s.Signing.Root {
			fmt.Fprintf(r.out, "The extra root %s (%s) is still trusted.\n", root.ID, root.Subject)
		}
	}
	switch peers := strings.Join(listPeers(nodes), ", "); {
	case peers == "":
	case r.hasAborted():
		fmt.Fprintf(r.out, "If you have added the aborted root to %s, set this mesh's roots there to the output of: %s\n", peers, r.RootsCommand)
	case r.Immediate:
		fmt.Fprintf(r.out, "The old root is still trusted by %s. Set this mesh's roots there now to the output of: %s\n", peers, r.RootsCommand)
	default:
		fmt.Fprintf(r.out, "To remove the old root from %s, wait two minutes, and set this mesh's roots there to the output of: %s\n", peers, r.RootsCommand)
	}
}

func (r *runner) printChange(subject, line string) {
	if r.printed[subject] != line {
		r.printed[subject] = line
		fmt.Fprintln(r.out, line)
	}
}
