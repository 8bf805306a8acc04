package explain

import (
	"net/netip"
	"slices"
	"strings"
)

// connectsBut replaces worksBut for raw TCP, whose requests can all fail without a trace in the mesh.
const connectsBut = "the connection opens, but "

// describeRawTCP returns the summary of a call that the caller's Envoy passes on as raw TCP, or else the zero value. It omits
// the transport if that is empty.
func (f Facts) describeRawTCP(t callTarget, transport Transport) finding {
	called := t.filterEndpoints(func(e endpoint) bool { return e.selected })
	isRaw := t.flows.Protocol == tcp || slices.ContainsFunc(called, func(e endpoint) bool { return e.isTunneled })
	if f.IsBackend || !isRaw && !f.Evidence.RawTCP {
		return finding{}
	}
	s := finding{step: evidenceStep, isRawTCP: true, hint: "if requests fail, read the application's log; if the port serves HTTP, mark it so that the mesh sees them"}
	if f.Evidence.Silent || t.peer != "" { // the other findings say more
		return s
	}
	limit := "the mesh does not see its requests"
	if len(called) > 0 && !slices.ContainsFunc(called, func(e endpoint) bool { return !e.servesHTTP }) {
		limit = "only the server's node sees its requests"
	}
	return s.observe("the connection to %s opens%s, and %s", t.label, transport.describe(), limit)
}

// checkOlderRaw warns if the evidence lacks the requests on some of the caller's connections. k may be nil.
func (t callTarget) checkOlderRaw(k *Kube) finding {
	isCalled := func(at netip.AddrPort) bool {
		return at.Port() == t.log.port && slices.Contains(t.log.addresses, at.Addr())
	}
	if k == nil || !slices.ContainsFunc(k.OlderRaw, isCalled) {
		return finding{}
	}
	namespace, _, _ := strings.Cut(t.caller.Pod, "/")
	return finding{step: evidenceStep}.warn("the mesh does not see the requests on connections from before the port was marked",
		"run `kubectl portolan reconnect --outdated -n "+namespace+"`")
}

// describe returns the end of a phrase such as "reaches shop/web:80".
func (t Transport) describe() string {
	return map[Transport]string{MutualTLS: " with mutual TLS", Mixed: " partly in plaintext", Plaintext: " in plaintext"}[t]
}
