// Package startuptaint keeps pods off a new node until the mesh's CNI plugin is installed there.
//
// The controller adds a temporary taint when the node registers, and the node's registrar removes it. Both also remove it when
// it expires, so that a broken mesh does not keep the node empty. A taint with which the kubelet registers the node has the
// same keys but never expires, and only a ready registrar removes it.
package startuptaint
