// Command cilium prints Cilium's published CRD for CiliumNetworkPolicies, against which the tests validate proposed policies.
package main

import (
	"log"
	"os"

	crds "github.com/cilium/cilium/pkg/k8s/apis/cilium.io/client/crds/v2"
)

func main() {
	crd, err := crds.EmbedFS.ReadFile("ciliumnetworkpolicies.yaml")
	if err == nil {
		_, err = os.Stdout.Write(crd)
	}
	if err != nil {
		log.Fatal(err)
	}
}
