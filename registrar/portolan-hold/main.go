// Command portolan-hold is the preStop hook of Envoy's container. It waits until mesh DNS of the same pod has exited, so that
// Envoy stops last. Package hold explains why.
package main

import (
	"os"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/hold"
)

func main() { hold.AwaitRelease(os.Args[0]) }
