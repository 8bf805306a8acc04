package podnet

import (
	"maps"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/rulecache"
)

// Filters implements attach.Filters with registrar/internal/pod/inbound. The node's table is in this process's network namespace.
type Filters struct {
	// Cache may be nil.
	Cache *rulecache.Cache
}

// EnsureFilter implements attach.Filters.
func (fs Filters) EnsureFilter(pod model.Pod, f inbound.Filter) (changed bool, err error) {
	return fs.Cache.Ensure(pod.Netns, inbound.PodTable, f, func() (bool, error) {
		// A filter that cannot be read is replaced too.
		if intact, err := f.Verify(pod.Netns); intact && err == nil {
			return false, nil
		}
		return true, f.Apply(pod.Netns)
	})
}

// ReadToken implements attach.Filters.
func (Filters) ReadToken(pod model.Pod) (uint64, error) { return inbound.ReadToken(pod.Netns) }

// ResetRefused implements attach.Filters.
func (Filters) ResetRefused(pod model.Pod, f inbound.Filter) (int, error) {
	return f.ResetRefused(pod.Netns)
}

// RemoveFilter implements attach.Filters.
func (Filters) RemoveFilter(pod model.Pod) error { return inbound.Remove(pod.Netns) }

// AddTokens implements attach.Filters.
func (Filters) AddTokens(tokens inbound.Tokens) error { return tokens.Add() }

// InsertTokens implements attach.Filters.
func (Filters) InsertTokens(tokens inbound.Tokens) error { return tokens.Insert() }

// EnsureTokens implements attach.Filters.
func (fs Filters) EnsureTokens(tokens inbound.Tokens) (changed bool, err error) {
	return fs.Cache.Ensure(rulecache.Node, inbound.NodeTable, maps.Clone(tokens), func() (bool, error) {
		if intact, err := tokens.Verify(); intact && err == nil {
			return false, nil
		}
		return true, tokens.Apply()
	})
}

// RemoveTokens implements attach.Filters.
func (Filters) RemoveTokens() error { return inbound.RemoveTokens() }
