package model

import (
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// ParseFailover returns the valid and the invalid entries of the Service's annotation.KeyFailover. It returns no entries
// for a Service that cannot fail over.
func (s *KubeService) ParseFailover() (annotation.PortFailover, annotation.Errors) {
	if s.Failover == nil {
		return nil, nil
	}
	if problem, fix := s.findFailoverConflict(); problem != "" {
		return nil, annotation.Errors{{Key: annotation.KeyFailover, Value: *s.Failover, Problem: problem, Fix: fix + ", or remove the key"}}
	}
	return annotation.ParseFailover(*s.Failover, func(number uint16) bool {
		return slices.ContainsFunc(s.Ports, func(p ServicePort) bool { return p.Number == number })
	})
}

// findFailoverConflict returns the setting that keeps the Service from failing over, or "".
func (s *KubeService) findFailoverConflict() (problem, fix string) {
	switch optedOut, _ := s.ParseOptOut(); {
	case len(s.ClusterIPs) == 0:
		return "a Service without a ClusterIP cannot fail over", "give it one"
	case len(s.Ports) == 0:
		return "only TCP ports can fail over", "add one"
	case s.ClientIPAffinity:
		return "a Service with sessionAffinity: ClientIP cannot fail over", "remove the affinity"
	case s.LocalTraffic:
		return "a Service with internalTrafficPolicy: Local cannot fail over", "remove the policy"
	case optedOut || s.OtherProxy || s.NetworkKey != "":
		return "the Service is left to the network, so it cannot fail over", "let the mesh carry it"
	}
	return "", ""
}
