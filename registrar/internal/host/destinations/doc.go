// Package destinations maintains the node's two BPF hash maps. The destination map holds the Kubernetes Service ports
// and pod addresses that the mesh carries, and the port map holds the raw TCP ports of mesh hostnames. The nftables
// rules of every pod (plugins/capture) consult them through BPF programs, so a change to a map touches no pod.
//
// The maps and the programs are pinned in a BPF file system, so they outlive the registrar, and the CNI plugin can
// refer to the programs by path. The programs' paths contain the IDs of their maps. If the pins are lost and a new map is
// created, the pods' rules therefore differ from the expected ones, and are repaired.
//
// One more program is optional. It counts which raw TCP connections to Services begin with HTTP (observer.go).
package destinations
