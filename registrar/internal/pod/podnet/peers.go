package podnet

import (
	"errors"
	"io/fs"
	"net/netip"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ListPeers returns the remote address of each TCP connection in a pod, including the connections that Envoy has opened for
// it. A pod that no longer exists has none.
func ListPeers(list connection.Lister, pod model.Pod) ([]netip.AddrPort, error) {
	open, err := list(pod.Netns)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	peers := make([]netip.AddrPort, len(open))
	for i, c := range open {
		peers[i] = c.Remote
	}
	return peers, err
}
