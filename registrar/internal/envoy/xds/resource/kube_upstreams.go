package resource

import "github.com/portolan-mesh/portolan/registrar/internal/model"

// ListUpstreams returns the addresses that the port's KubeCluster connects to, directly or through a relay.
func (p KubePort) ListUpstreams() (out []model.Upstream) {
	d := p.ChooseDialing()
	if d == DialPeer {
		for _, address := range p.listIngresses() {
			out = append(out, model.Upstream{To: unmap(address)})
		}
		return out
	}
	for _, e := range p.listDialed(d) {
		out = append(out, model.Upstream{To: unmap(e.dialAddress(d)), PodUID: e.PodUID, IsMarked: !e.Plaintext && d != Dial15009})
	}
	return out
}
