// Command flannel is the network of a lab node with LAB_NETWORK=flannel. Like K3s, it embeds flannel's VXLAN backend
// and kube-router's NetworkPolicy controller. Their own commands would also compile etcd's client, a BGP speaker and
// cloud SDKs.
//
// usage: NODE_NAME=NAME flannel KUBECONFIG NET-CONF SERVICE-RANGE
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"sync"

	"github.com/cloudnativelabs/kube-router/v2/pkg/controllers/netpol"
	"github.com/cloudnativelabs/kube-router/v2/pkg/healthcheck"
	"github.com/cloudnativelabs/kube-router/v2/pkg/options"
	"github.com/flannel-io/flannel/pkg/backend"
	_ "github.com/flannel-io/flannel/pkg/backend/vxlan"
	"github.com/flannel-io/flannel/pkg/ip"
	"github.com/flannel-io/flannel/pkg/ipmatch"
	"github.com/flannel-io/flannel/pkg/subnet/kube"
	"github.com/flannel-io/flannel/pkg/trafficmngr/iptables"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

// resyncSeconds is the interval at which flannel restores its rules. Nothing in the lab removes them.
const resyncSeconds = 60

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: NODE_NAME=NAME flannel KUBECONFIG NET-CONF SERVICE-RANGE")
	}
	ctx := context.Background()
	if err := startOverlay(ctx, os.Args[1], os.Args[2]); err != nil {
		log.Fatalf("start flannel: %v", err)
	}
	if err := enforcePolicies(ctx, os.Args[1], os.Args[3]); err != nil {
		log.Fatalf("start kube-router's controller: %v", err)
	}
}

// startOverlay creates the VXLAN device on eth0 and the masquerading rules, and keeps routes to the other nodes.
func startOverlay(ctx context.Context, kubeconfig, netConf string) error {
	subnets, err := kube.NewSubnetManager(ctx, "", kubeconfig, "flannel.alpha.coreos.com", netConf, false)
	if err != nil {
		return fmt.Errorf("watch the nodes: %w", err)
	}
	config, err := subnets.GetNetworkConfig(ctx)
	if err != nil {
		return fmt.Errorf("read %s: %w", netConf, err)
	}
	family, err := ipmatch.GetIPFamily(true, false)
	if err != nil {
		return fmt.Errorf("select IPv4: %w", err)
	}
	uplink, err := ipmatch.LookupExtIface("eth0", "", "", family, ipmatch.PublicIPOpts{})
	if err != nil {
		return fmt.Errorf("find eth0: %w", err)
	}
	vxlan, err := backend.NewManager(ctx, subnets, uplink).GetBackend(config.BackendType)
	if err != nil {
		return fmt.Errorf("create the backend: %w", err)
	}
	network, err := vxlan.RegisterNetwork(ctx, &sync.WaitGroup{}, config)
	if err != nil {
		return fmt.Errorf("register the node: %w", err)
	}
	var rules iptables.IPTablesManager
	if err := rules.Init(ctx); err != nil {
		return fmt.Errorf("prepare iptables: %w", err)
	}
	// The rules do not outlive a boot, so there are no earlier ranges to clean up.
	var none ip.IP4Net
	var none6 ip.IP6Net
	if err := rules.SetupAndEnsureMasqRules(ctx, config.Network, none, none, none6, none6, none6, network.Lease(), resyncSeconds, false); err != nil {
		return fmt.Errorf("add the masquerading rules: %w", err)
	}
	rules.SetupAndEnsureForwardRules(ctx, config.Network, none6, resyncSeconds)
	go network.Run(ctx)
	return nil
}

// enforcePolicies runs the NetworkPolicy controller until ctx is canceled.
func enforcePolicies(ctx context.Context, kubeconfig, serviceRange string) error {
	access, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return fmt.Errorf("read %s: %w", kubeconfig, err)
	}
	client, err := kubernetes.NewForConfig(access)
	if err != nil {
		return fmt.Errorf("create a client: %w", err)
	}
	config := options.NewKubeRouterConfig()
	config.EnableIPv4 = true
	config.ClusterIPCIDRs = []string{serviceRange}
	iptablesHandlers, ipsetHandlers, err := netpol.NewIPTablesHandlers(config)
	if err != nil {
		return fmt.Errorf("find iptables and ipset: %w", err)
	}
	factory := informers.NewSharedInformerFactory(client, 0)
	pods := factory.Core().V1().Pods().Informer()
	policies := factory.Networking().V1().NetworkPolicies().Informer()
	namespaces := factory.Core().V1().Namespaces().Informer()
	controller, err := netpol.NewNetworkPolicyController(client, config, pods, policies, namespaces, new(sync.Mutex), iptablesHandlers, ipsetHandlers)
	if err != nil {
		return fmt.Errorf("create the controller: %w", err)
	}
	for informer, handler := range map[cache.SharedIndexInformer]cache.ResourceEventHandler{
		pods: controller.PodEventHandler, policies: controller.NetworkPolicyEventHandler, namespaces: controller.NamespaceEventHandler,
	} {
		if _, err := informer.AddEventHandler(handler); err != nil {
			return fmt.Errorf("add an event handler: %w", err)
		}
	}
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())

	var running sync.WaitGroup
	running.Add(1)
	heartbeats := make(chan *healthcheck.ControllerHeartbeat)
	go controller.Run(heartbeats, ctx.Done(), &running)
	for {
		select {
		case <-heartbeats: // the controller blocks until they are received
		case <-ctx.Done():
			return nil
		}
	}
}
