package daemon

import (
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/host/sendbuffer"
)

// Envoy forces its send buffers only if that is needed and allowed, because a refusal would fail its connections.
func TestChooseSendBuffer(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		method                       sendbuffer.Method
		isEnvoyRoot, force, warnings bool
	}{
		{sendbuffer.Plain, true, false, false},
		{sendbuffer.Plain, false, false, false},
		{sendbuffer.Forced, true, true, false},
		{sendbuffer.Forced, false, false, true},
		{sendbuffer.Capped, true, false, true},
	} {
		if force, err := chooseSendBuffer(tt.method, tt.isEnvoyRoot); force != tt.force || (err != nil) != tt.warnings {
			t.Errorf("%+v: got %v, %v", tt, force, err)
		}
	}
}
