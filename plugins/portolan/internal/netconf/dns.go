package netconf

import (
	"encoding/json"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// parseDNS parses the capability, which must be an object with lists of strings. containerd
// spells its keys with a capital letter and the CNI conventions without; the decoder
// accepts both.
func (p *parser) parseDNS(cfg *Config, raw json.RawMessage) {
	if isNull(raw) {
		return
	}
	var parsed struct{ Servers, Searches []string }
	if err := json.Unmarshal(raw, &parsed); err != nil {
		p.rejectField("runtimeConfig/"+cniv1.CapabilityDNS, raw, `an object with the lists "servers" and "searches" (set by the runtime)`)
		return
	}
	cfg.DNS = cniv1.NewDNSConfig(parsed.Servers, parsed.Searches)
}
