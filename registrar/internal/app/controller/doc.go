// Package controller implements the processes that act on a whole cluster: `registrar controller` removes the endpoints of
// failed nodes, labels old data plane pods and writes the status of routes, and `registrar pre-delete` removes the mesh from
// all nodes.
package controller
