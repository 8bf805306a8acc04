
-- This part follows subset.lua in the catch-all virtual host. It looks up the authority among the
-- services that have no virtual hosts, and marks the request for the route that forwards or refuses
-- it. The marks are metadata, which a client cannot forge.
--
-- Each line of the index has a host, and then a term "suffix=cluster" for each of its domains:
--
--   payments.shop.aether.internal =~ :8080=~ :9090=~:9090 :*=
--
-- "~" stands for the host, and an empty cluster refuses the request. The index stays one string,
-- because every thread would otherwise parse it after every change.

local index = [=[
INDEX-LINES]=]

local function findTerm(terms, suffix)
  local _, last = string.find(terms, " " .. suffix .. "=", 1, true)
  return last and string.match(terms, "^%S*", last + 1)
end

-- findCluster returns no string if the index has no domain for the authority.
local function findCluster(authority)
  local host, suffix = string.match(string.lower(authority), "^([^:%s]+)(%S*)$")
  if not host then return nil end
  local _, last = string.find(index, "\n" .. host .. " ", 1, true)
  if not last then return nil end
  local terms = string.match(index, "^[^\n]*", last)
  local cluster = findTerm(terms, suffix) or (suffix ~= "" and findTerm(terms, ":*"))
  return cluster and (string.gsub(cluster, "~", function() return host end))
end

local routeSelection = envoy_on_request

function envoy_on_request(request)
  routeSelection(request) -- replaces the authority if the request selects pods
  local headers = request:headers()
  local cluster = findCluster(headers:get(":authority") or "")
  if not cluster then return end
  request:streamInfo():dynamicMetadata():set("portolan", cluster == "" and "refused" or "indexed", true)
  headers:replace("CLUSTER-HEADER", cluster) -- a changed header makes Envoy select the route again
end
