// Package netnstest creates network namespaces with real interfaces for tests,
// for a pod and for its outside world. Only tests and their supporting packages
// import it. It needs root, and test binaries that run in a sandbox
// (scripts/harness/sandbox), which removes whatever a killed test leaves behind.
//
// WithoutSocketDestroy and WithoutNodeRules each take one feature away from the kernel.
package netnstest
