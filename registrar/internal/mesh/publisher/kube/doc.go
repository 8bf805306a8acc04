// Package kube publishes Kubernetes Services and pod IPs. It feeds the engine of package services, and passes the
// results first to the xDS cache and then, in the background, to the kernel's destination map.
//
// It has its own lock and never calls package publisher, which may therefore call it while holding a lock.
package kube
