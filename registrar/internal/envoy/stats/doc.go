// Package stats defines the names and tags of the statistics that the mesh configures in Envoy, and parses them. The builders
// in xds/resource write these names, and the packages that observe Envoy read them.
package stats
