// Package load runs podserver's clients in the background of a test, and checks their results:
//
//	requests := load.Get(t, client, "-c", "4", "-rate", "50", "http://payments.aether.internal/")
//	restartRegistrar(t)
//	requests.Stop(t, load.Want{From: []string{"payments-*:8080"}})
//
// A load needs only a command that enters its pod, so it works the same on a sandboxed node, in a federated mesh and
// in the lab. Every tolerance is a field of Want.
package load
