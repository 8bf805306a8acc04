package cache

import (
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
)

// rewriteWithoutModule passes the resources of a response through Config.OmitModule, for an Envoy of v0.6.0. It runs without
// the mutex, so that such an Envoy delays no other.
//
// Each resource keeps its version. An Envoy never gains or loses the module, so a version still identifies one content for
// it, and the rest of the cache need not know that two forms exist. If only an omitted part changes, Envoy receives a
// resource that it already has, and ignores it.
func (c *Cache) rewriteWithoutModule(resp *discoveryv3.DeltaDiscoveryResponse) {
	for i, shared := range resp.GetResources() {
		r, err := c.copyWithoutModule(shared)
		if err != nil {
			c.reporter.log.Error("cannot omit the module from a resource", "type", resp.GetTypeUrl(), "name", shared.GetName(), "error", err)
			continue
		}
		resp.Resources[i] = r
	}
}

func (c *Cache) copyWithoutModule(shared *discoveryv3.Resource) (*discoveryv3.Resource, error) {
	m, err := shared.GetResource().UnmarshalNew()
	if err != nil {
		return nil, err
	}
	c.omitModule(m)
	r, err := NewResource(shared.GetName(), m)
	return &discoveryv3.Resource{Name: shared.GetName(), Version: shared.GetVersion(), Resource: r.Body}, err
}
