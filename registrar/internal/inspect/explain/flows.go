package explain

import (
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// FlowSelector holds the labels under which Envoy counts a call. Protocol is empty if it depends on the client.
type FlowSelector struct {
	traffic.Flow

	// byReportedName is true if Envoy labels the caller with its reported name instead of its mesh service.
	byReportedName bool
	// onlyTCP is true for calls to a pod IP. HTTP flows with the same labels belong to a service named after the account.
	onlyTCP bool
}

// SelectFlows returns the selector of the call's counters. ok is false if the call leads to no port.
func (f Facts) SelectFlows(caller model.Pod) (s FlowSelector, ok bool) {
	s = newCallTarget(f).flows
	s.Caller = caller.Service.String()
	if s.byReportedName {
		s.Caller = caller.Namespace + "/" + caller.ReportedName()
	}
	return s, s.Port != ""
}

// Matches reports whether a flow counts the call, or did so before the port's protocol changed.
func (s FlowSelector) Matches(flow traffic.Flow) bool {
	return flow.Caller == s.Caller && flow.Service == s.Service && flow.Port == s.Port && (!s.onlyTCP || flow.Protocol == port.TCP.String())
}
