package resource

import (
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
)

// buildDrainFilter returns the filter of a pod's cluster that closes the client's connection gracefully once the application has
// refused a request. A client that balances among pods avoids one only when it loses its connection, and Envoy would keep that open.
// Streams in progress finish, because a server stops listening before it completes them. It covers the requests that
// the module leaves their 503, and an Envoy without the module.
func buildDrainFilter() *hcmv3.HttpFilter {
	const name = "drain_client"
	const script = `function envoy_on_response(response)
  if response:headers():get("` + NotDeliveredHeader + `") == "1" then response:streamInfo():drainConnectionUponCompletion() end
end`
	return httpFilter(name, packAny(&luav3.Lua{
		DefaultSourceCode: &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: script}},
		SharedVmId:        name, // each worker would otherwise have a VM for each cluster
	}))
}
