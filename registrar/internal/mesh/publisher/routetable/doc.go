// Package routetable owns the three outbound route tables: it holds their inputs, builds them, and writes them to the
// xDS cache.
//
// Envoy parses a whole table for every change, so rebuilds are paced by the time that they take. Mesh hostnames and
// Kubernetes Services are paced separately, each under the lock that also guards its clusters.
package routetable
