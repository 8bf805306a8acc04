// Package console shows a mesh as web pages: a map of who calls which port, the failed and refused calls with their
// explanations, and the results of the checks. It changes nothing in the mesh.
//
// Data flows one way. The server polls readings into a reading.Mesh, builds an immutable view from it, and renders
// each page from the latest view.
package console
