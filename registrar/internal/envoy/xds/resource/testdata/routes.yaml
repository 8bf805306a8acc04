RouteConfiguration/routes|http:
  name: routes|http
  virtual_hosts:
  - name: payments
    domains: [payments.aether.internal, 'payments.aether.internal:8080']
    routes: [{match: {prefix: /}, route: {cluster: payments.aether.internal, timeout: 0s}}]
  - name: payments:9090
    domains: ['payments.aether.internal:9090', 'payments.default.aether.internal:9090']
    routes: [{match: {prefix: /}, route: {cluster: 'payments.aether.internal:9090', timeout: 0s}}]
  - name: '|refused'
    domains:
    - db.aether.internal
    - db.aether.internal:*
    - payments.aether.internal:*
    - payments.default.aether.internal:*
    routes:
    - match:
        prefix: /
        headers:
        - name: :authority
          string_match:
            safe_regex:
              regex: '[^:]*|[^:]*:([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])'
      direct_response: {status: 503, body: {inline_string: "portolan: no pod serves this name and port\n"}}
      response_headers_to_add:
      - {header: {key: x-portolan-reason, value: no such port}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
    - match: {prefix: /}
      direct_response: {status: 404, body: {inline_string: "portolan: no such name in the mesh\n"}}
      response_headers_to_add:
      - {header: {key: x-portolan-reason, value: no such name}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
  - name: '|absent'
    domains: [absent.invalid]
    routes:
    - match: {prefix: /}
      route:
        cluster_header: x-portolan-destination
        host_rewrite: '%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:host"},"DOWNSTREAM_LOCAL_ADDRESS"]})%'
        timeout: 0s
  - name: '|any'
    domains: ['*']
    routes:
    - match:
        prefix: /
        headers:
        - name: :authority
          string_match:
            safe_regex:
              regex: '[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)?aether\.internal(:([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5]))?'
      route: {cluster_header: ':authority', timeout: 0s}
    - match: {prefix: /}
      direct_response: {status: 404, body: {inline_string: "portolan: no such name in the mesh\n"}}
      response_headers_to_add:
      - {header: {key: x-portolan-reason, value: no such name}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
  - name: '|subset'
    domains: [subset.invalid]
    routes:
    - match:
        prefix: /
        headers:
        - name: x-portolan-subset
          string_match:
            safe_regex:
              regex: (([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.){1,3}aether\.internal(:([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5]))?)\?[ -~]*
      route:
        cluster_header: x-portolan-subset
        host_rewrite: '%DYNAMIC_METADATA(portolan:authority)%'
        timeout: 0s
    - match: {prefix: /}
      direct_response:
        status: 404
        body: {inline_string: "portolan: requests can select pods only of services of this mesh\n"}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: no service to select pods of}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
  response_headers_to_remove: [x-portolan-not-delivered, x-portolan-outcome]
  request_headers_to_remove: [x-portolan-destination, x-portolan-subset]
  validate_clusters: false
  typed_per_filter_config:
    envoy.filters.http.lua:
      '@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.LuaPerRoute
      source_code:
        inline_string: |
          -- Envoy runs this for every request of a pod. It changes only requests that select pods of their
          -- port, by the headers x-aether-subset-<key> and x-aether-pod. The cluster of such a request has
          -- the name of the port's cluster followed by "?" and the selector:
          --
          --   payments.aether.internal:9090?pod=payments-1&version=v2
          --
          -- The script writes this name into a header, and replaces the authority by that of the virtual
          -- host which reads the header. The route restores the authority from the metadata.
          --
          -- Envoy forwards a request unchanged if the script fails for it. So nothing here may fail.

          -- The script mostly calls into Envoy, which LuaJIT cannot compile. With the compiler on, a request
          -- costs about 3 % more CPU time. Collecting garbage less often saves up to 1 % more.
          jit.off()
          collectgarbage("setpause", 400)

          local maxSelector = 2048

          local function escape(text)
            return (string.gsub(text, "[^%w%.%-]", function(c) return string.format("%%%02X", string.byte(c)) end))
          end

          function envoy_on_request(request)
            local headers, selected = request:headers(), nil
            for name, value in pairs(headers) do
              if string.sub(name, 1, 9) == "x-aether-" then
                local key = string.match(name, "^x%-aether%-subset%-(.*)")
                if name == "x-aether-pod" then key = "pod" end
                if key then
                  selected = selected or {}
                  local term = escape(key) .. "=" .. escape(value)
                  if not selected[term] then -- a repeated header must not create another cluster
                    selected[term], selected[#selected + 1] = true, term
                  end
                end
              end
            end
            if not selected then return end
            table.sort(selected)
            local selector = table.concat(selected, "&")
            if #selector > maxSelector then
              selector = "_=" -- no pod has such a key
            end
            local cluster = string.lower(headers:get(":authority") or "") .. "?" .. selector
            local metadata = request:streamInfo():dynamicMetadata()
            metadata:set("portolan", "authority", headers:get(":authority") or "")
            metadata:set("portolan", "subset", cluster)
            headers:replace("x-portolan-subset", cluster)
            headers:replace(":authority", "subset.invalid")
            return cluster -- for selectable.lua
          end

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
            if request:trailers() and request:headers():get("x-portolan-destination") then
              request:httpCall("hold|trailers", {[":method"] = "GET", [":path"] = "/", [":authority"] = "hold.invalid"}, nil, 0)
            end
          end
      shared_vm_id: portolan
