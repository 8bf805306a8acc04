
-- Envoy's on_demand filter stops waiting for a cluster when the request's trailers reach it, and the
-- request then fails as if there were no registrar. This part keeps the trailers from that filter
-- while it waits, which is until the router removes the mesh's header.
--
-- A script can stop at the trailers only by waiting for a call. This call never returns, and Envoy
-- cancels it with the request. The script must not continue, because on_demand passes on the whole
-- request, including the trailers, when it has its result.

local routeRequest = envoy_on_request

function envoy_on_request(request)
  if routeRequest then routeRequest(request) end
  if request:trailers() and request:headers():get("DESTINATION-HEADER") then
    request:httpCall("HOLD-CLUSTER", {[":method"] = "GET", [":path"] = "/", [":authority"] = "hold.invalid"}, nil, 0)
  end
end
