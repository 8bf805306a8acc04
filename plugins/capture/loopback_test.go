package capture_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/plugins/capture"
)

// The loopback interface comes back with the routes that take an application's replies to Envoy, in both families.
func TestRestoreLoopback(t *testing.T) {
	t.Parallel()
	pod, _ := newPod(t, true)
	config := capture.Config{ServiceReplies: true, IPv6: true}
	mustApply(t, pod, config)
	pod.Exec(t, "ip", "link", "set", "lo", "down")
	if capture.Verify(pod.Path, config) == nil {
		t.Fatal("the kernel kept all routes")
	}
	if err := errors.Join(capture.RestoreLoopback(pod.Path), capture.Verify(pod.Path, config)); err != nil {
		t.Error(err)
	}
	if link := pod.Exec(t, "ip", "link", "show", "lo"); !strings.Contains(link, ",UP") {
		t.Errorf("the interface is down: %s", link)
	}
}
