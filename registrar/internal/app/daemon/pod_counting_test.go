package daemon

import (
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
)

// Readings extend the counting by pod, which starts again after a pause. An Envoy without the runtime layer never counts.
func TestCountByPod(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var r records
		start := time.Now()
		for range 3 {
			if since, err := r.countByPod(nil); err != nil || !since.Equal(start) {
				t.Fatalf("got %v, %v, want %v", since, err, start)
			}
			time.Sleep(podCountingTimeout - time.Second)
		}
		time.Sleep(time.Second)
		if r.counting.isOn() {
			t.Error("Envoy still counts")
		}
		if since, _ := r.countByPod(nil); !since.Equal(time.Now()) {
			t.Errorf("after a pause, Envoy counts since %v", since)
		}
		if since, _ := r.countByPod([]*corev3.Node{{}}); !since.IsZero() {
			t.Errorf("an old Envoy counts since %v", since)
		}
	})
}
