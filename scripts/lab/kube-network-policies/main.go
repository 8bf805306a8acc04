// Command kube-network-policies enforces NetworkPolicies on a lab node with LAB_NETWORK=ptp. It embeds the controller
// as kind's network daemon does, because the upstream command runs only in a pod.
//
// usage: kube-network-policies KUBECONFIG
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/kube-network-policies/pkg/networkpolicy"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: kube-network-policies KUBECONFIG")
	}
	if err := enforcePolicies(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

// enforcePolicies runs the controller for the node with this host name until ctx is canceled.
func enforcePolicies(ctx context.Context, kubeconfig string) error {
	access, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return fmt.Errorf("read %s: %w", kubeconfig, err)
	}
	client, err := kubernetes.NewForConfig(access)
	if err != nil {
		return fmt.Errorf("create a client: %w", err)
	}
	factory := informers.NewSharedInformerFactory(client, 0)
	core := factory.Core().V1()
	// The nil arguments are only for AdminNetworkPolicies.
	controller, err := networkpolicy.NewController(client, factory.Networking().V1().NetworkPolicies(), core.Namespaces(), core.Pods(),
		nil, nil, nil, nil, networkpolicy.Config{})
	if err != nil {
		return fmt.Errorf("create the controller: %w", err)
	}
	factory.Start(ctx.Done())
	return controller.Run(ctx)
}
