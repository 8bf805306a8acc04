// Package routes compiles Gateway API's HTTPRoutes and GRPCRoutes into the rules of each port, for Kubernetes Services
// and mesh hostnames alike.
//
// Registrars use the rules, and the controller and lint use the conditions of the same Result, so status and traffic
// agree. A Result depends only on routes, ReferenceGrants, Services and namespaces, never on pods. Each parent is
// compiled separately, so the cost of a change is proportional to the routes of the parents that it affects. Only
// a change of the memory that a route needs also sorts all routes, to divide the shares again.
//
// The package does no I/O. Package convert turns API objects into its inputs, and package source watches them.
package routes
