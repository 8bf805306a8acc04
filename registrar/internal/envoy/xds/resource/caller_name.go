package resource

import (
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	listenermodulev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/dynamic_modules/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// callerName is the format string for the result of stats.FormatCallerName, which the module finds by the connection's source
// address. It is empty if the module finds none.
const callerName = "%FILTER_STATE(portolan.caller_name:PLAIN)%"

// buildServerFilter returns the module's filter for an inbound listener.
func (p Pod) buildServerFilter() *listenerv3.ListenerFilter {
	if p.NamesDir == "" {
		return tcpServer.buildListenerFilter()
	}
	return listenerFilter(moduleName, &listenermodulev3.DynamicModuleListenerFilter{
		DynamicModuleConfig: referToModule(), FilterName: string(tcpServer), FilterConfig: packAny(wrapperspb.String(p.NamesDir)),
	})
}

// formatCountedCaller is like formatCaller, for the tag of statistics. The address of another mesh's caller is not a pod's.
func (p Pod) formatCountedCaller(s accessScope) string {
	if p.NamesDir == "" || p.isForPeer(s) {
		return p.formatCaller(s)
	}
	return ownCaller + callerName
}
