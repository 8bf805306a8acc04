// Package services decides how the mesh carries calls to Kubernetes Services and pod addresses.
//
// EndpointSlices say which pods are in a Service. The registry's records say which pods accept mutual TLS, and with
// which identity. The Engine joins the two by address. Its results are the endpoints of each Service port, the
// entries of the kernel's destination map, and a reason for each Service or endpoint that the mesh leaves out.
//
// The Engine does no I/O and reads no clock. The cost of a change is proportional to the size of the Services that
// it affects. The results depend only on the current inputs, except for three things that the Engine remembers and
// that its caller stores: the pods that have accepted mutual TLS, the identities that each Service has had, and when each
// endpoint became ready. It also remembers, without storing them, the pods that may have HTTP connections; see called.go.
package services
