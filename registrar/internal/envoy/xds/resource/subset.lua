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
  local cluster = string.lower(headers:get("NAME-HEADER") or "") .. "?" .. selector
  local metadata = request:streamInfo():dynamicMetadata()
  metadata:set("portolan", "authority", headers:get(":authority") or "")
  metadata:set("portolan", "subset", cluster)
  headers:replace("SUBSET-HEADER", cluster)
  headers:replace(":authority", "SUBSET-HOST")
  return cluster -- for selectable.lua
end
