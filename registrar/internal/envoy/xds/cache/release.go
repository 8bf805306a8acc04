package cache

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
)

// Envoy closes the connections of a listener that it replaces, and two releases can build different listeners from the
// same inputs. A running Envoy therefore keeps another release's listener until the inputs change, and a new Envoy waits
// for a registrar of its release.

// NewListener is like Cache.NewResource for a listener that was built from these inputs. Every release must describe the
// same inputs with the same text.
func (c *Cache) NewListener(name string, m proto.Message, inputs string) (Resource, error) {
	r, err := c.NewResource(name, m)
	r.Version = strings.Join([]string{r.Version, computeVersion([]byte(inputs)), computeVersion([]byte(c.clients.release))}, ".")
	return r, err
}

// listenerVersion holds the hashes in a version of NewListener. Other releases parse that version, so its format is fixed.
type listenerVersion struct{ content, inputs, release string }

// parseListenerVersion returns only the content for other versions, such as those of v0.6.0.
func parseListenerVersion(version string) (v listenerVersion) {
	v.content, version, _ = strings.Cut(version, ".")
	v.inputs, v.release, _ = strings.Cut(version, ".")
	return v
}

// haveSameInputs reports whether two versions belong to listeners with the same inputs.
func haveSameInputs(a, b string) bool {
	inputs := parseListenerVersion(a).inputs
	return inputs != "" && inputs == parseListenerVersion(b).inputs
}

// isKept reports whether the client has a listener that another release has built from the current inputs. Within one
// release the content decides, so an input that the publisher fails to report cannot leave a listener outdated for long.
func (v *view) isKept() bool {
	want := v.e.wantedVersion()
	return !v.e.isRevised && haveSameInputs(v.sent, want) && parseListenerVersion(v.sent).release != parseListenerVersion(want).release
}

// countKept computes StreamStatus.Kept for a subscription to listeners, which may be nil.
func (s *subscription) countKept() (n int) {
	if s == nil {
		return 0
	}
	for _, v := range s.views {
		if v.isKept() && parseListenerVersion(v.sent).content != parseListenerVersion(v.e.wantedVersion()).content {
			n++
		}
	}
	return n
}

// leavingTimeout is longer than the pause between two requests of a drain that waits for a successor.
const leavingTimeout = 10 * time.Second

// SetLeaving records that the Envoy with this admin socket needs a successor now. A new Envoy then stops waiting for a
// registrar of its release. The mark lasts for leavingTimeout, because the drain may fail.
func (c *Cache) SetLeaving(admin string) {
	c.mu.Lock()
	defer c.flushAndUnlock()
	for cl := range c.clients.byService[ADS] {
		if cl.admin == admin {
			cl.leavesUntil = c.clients.clock.Now().Add(leavingTimeout)
			c.store.recheckBehindLocked()
		}
	}
}

// awaitsReleaseLocked reports whether this Envoy gets no listeners yet, because it would keep them for its whole life and
// they are not its own release's.
func (cl *client) awaitsReleaseLocked() bool {
	if cl.release == cl.set.release || cl.node == nil || !cl.isLocalEnvoyLocked() || cl.mayServeLocked() {
		return false
	}
	if cl.set.clock.Now().Sub(cl.store.released) < firstAckTimeout {
		return true // the Envoy that serves the node may not have reconnected yet
	}
	for other := range cl.set.byService[ADS] {
		if other.servesLocked() {
			return true
		}
	}
	return false
}

// servesLocked reports whether this Envoy can be left to serve the node alone.
func (cl *client) servesLocked() bool {
	if !cl.isLocalEnvoyLocked() || cl.draining || cl.set.clock.Now().Before(cl.leavesUntil) || cl.unresponsiveLocked() {
		return false
	}
	sub := cl.subs[Listener]
	return sub != nil && (sub.resumed || sub.responded) && len(sub.rejections) == 0
}

// describeRelease returns Envoy.Missing for an Envoy that awaits its release.
func (cl *client) describeRelease() string {
	return fmt.Sprintf("it waits for a registrar of its release, %s, while another Envoy serves the node: this registrar is %s",
		cmp.Or(cl.release, "v0.6.0"), cl.set.release)
}
