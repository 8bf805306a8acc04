// Package federation tests calls between meshes without Kubernetes. Each mesh is a complete node with a
// real Envoy (package meshes). `make test-federation LONG=1` runs the tests.
package federation
