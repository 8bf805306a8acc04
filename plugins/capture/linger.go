package capture

import (
	"os"

	"github.com/portolan-mesh/portolan/plugins/netns"
)

// KeepClosedSockets makes the namespace at path remember a closed socket for 6 minutes instead of 1 while its peer has not closed,
// which is longer than DEL can be postponed. Otherwise Envoy's next keepalive probe would reset the connection, and DEL could
// no longer see that it has data.
func KeepClosedSockets(path string) error {
	return netns.Do(path, func() error { return os.WriteFile("/proc/sys/net/ipv4/tcp_fin_timeout", []byte("360"), 0) })
}
