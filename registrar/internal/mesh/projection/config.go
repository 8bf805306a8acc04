package projection

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Default settings.
const (
	// DefaultUnknownCap is the maximum number of remembered unknown names.
	DefaultUnknownCap = 1000
	// DefaultRetention is how long a service stays known after its last endpoint.
	DefaultRetention = 10 * time.Minute
)

// Config configures an Engine.
type Config struct {
	// Domain is the mesh domain; authority.ValidateDomain must accept it.
	Domain string
	// FlatNamespaces are the namespaces whose services also have a one-label name,
	// the flat name. If two of them have a service with the same name, the namespace
	// listed first gets it.
	FlatNamespaces []string
	// VIP4 and VIP6 are the ranges of virtual addresses. A service has the same host
	// part in both.
	VIP4, VIP6 netip.Prefix
	// Node is the name of this node. The addresses of its pods cannot be claimed by
	// records of other nodes.
	Node string
	// UnknownCap limits three counts separately: remembered names without their own cluster, subsets that match a
	// pod, and subsets that match no pod.
	UnknownCap int
	// Retention is how long a service stays known after its last endpoint.
	Retention time.Duration
}

// Validate returns an error that names the wrong setting and its valid values.
func (c Config) Validate() error {
	if err := authority.ValidateDomain(c.Domain); err != nil {
		return err
	}
	for i, ns := range c.FlatNamespaces {
		if !authority.ValidLabel(ns) {
			return fmt.Errorf("flat namespace %q is not a DNS label", ns)
		}
		if slices.Contains(c.FlatNamespaces[:i], ns) {
			return fmt.Errorf("flat namespace %q is listed twice; list each once, the first wins", ns)
		}
	}
	if err := validateRanges(c.VIP4, c.VIP6); err != nil {
		return err
	}
	if c.UnknownCap < 1 {
		return fmt.Errorf("cap of %d unknown names; it must be at least 1", c.UnknownCap)
	}
	if c.Retention <= 0 {
		return fmt.Errorf("retention of %s; it must be longer than 0", c.Retention)
	}
	return nil
}

// flatRank returns the position of a namespace in FlatNamespaces, -1 if it is not flat.
func (c Config) flatRank(namespace string) int { return slices.Index(c.FlatNamespaces, namespace) }

// longName returns the service's name with its namespace, or the hostname of an imported service.
func (c Config) longName(key model.ServiceKey) string {
	if key.Peer != "" {
		return key.Name
	}
	return key.Name + "." + key.Namespace + "." + c.Domain
}

// flatNameOf returns the one-label name that a service is eligible for, or "" if its namespace is not flat or the
// key names a pod.
func (c Config) flatNameOf(key model.ServiceKey) string {
	if c.flatRank(key.Namespace) < 0 || key != key.Whole() {
		return ""
	}
	return key.Name + "." + c.Domain
}
