package controller

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/klog/v2"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	kubeclient "github.com/portolan-mesh/portolan/registrar/internal/kube/client"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/gatewayapi"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/nodefailure"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/rollout"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/startuptaint"
	routestatus "github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const registrarDaemonSet, dataplaneDaemonSet = "portolan-registrar", "portolan-dataplane"

// config holds the flags of `registrar controller`.
type config struct {
	Kubeconfig, Namespace, LogLevel, HTTPAddress string
	After                                        time.Duration
	Shares                                       model.ShareMode
	StartupTaint                                 bool
}

// NewCommand returns `registrar controller`.
func NewCommand(s process.Streams) *cobra.Command {
	var c config
	cmd := &cobra.Command{
		Use:   "controller",
		Short: "taint new nodes, remove the endpoints of failed nodes, and write the status of routes",
		Long: "Removes the ServiceEndpoints of nodes that Kubernetes finds unreachable. Otherwise callers would\n" +
			"try their pods as long as Kubernetes keeps them. Several replicas may run; all do this.\n" +
			"All of them also keep pods off a new node until the mesh is installed there, for up to two minutes.\n" +
			"They label old data plane pods, so that the DaemonSet's rollout finishes while those pods drain.\n" +
			"The replica that holds the Lease also writes the status of HTTPRoutes and GRPCRoutes.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return process.IgnoreCanceled(c.run(cmd.Context(), s)) },
	}
	f := cmd.Flags()
	f.StringVar(&c.Kubeconfig, "kubeconfig", "", "path of the kubeconfig file (default: the pod's service account)")
	f.StringVar(&c.Namespace, "namespace", flags.DefaultNamespace, "namespace of the Lease and of the mesh's DaemonSets")
	f.BoolVar(&c.StartupTaint, "startup-taint", true, "add a temporary taint to each new node")
	f.DurationVar(&c.After, "after", 15*time.Second, "how long a node must be unreachable; Kubernetes notices it after 40 to 50 seconds")
	f.StringVar(&c.HTTPAddress, "http-address", "", "address of /readyz, which fails while the API server cannot be used (empty: not served)")
	flags.AddSharesFlag(f, &c.Shares)
	f.StringVar(&c.LogLevel, "log-level", "info", "minimum log level: debug, info, warn or error")
	return cmd
}

func (c *config) run(ctx context.Context, s process.Streams) error {
	log, err := process.NewLogger(s.Err, c.LogLevel)
	if err != nil {
		return err
	}
	if c.After < 0 {
		return fmt.Errorf("--after %s is negative", c.After)
	}
	if !authority.ValidLabel(c.Namespace) {
		return fmt.Errorf("--namespace %q is not a DNS label", c.Namespace)
	}
	if err := flags.ValidateShares(c.Shares); err != nil {
		return err
	}
	klog.SetSlogLogger(log.With("component", "client-go"))
	client, objects, err := kubeclient.NewWithMetadata(c.Kubeconfig)
	if err != nil {
		return err
	}
	writer, err := c.newStatusWriter(log.With("component", "routes"))
	if err != nil {
		return err
	}
	adder, err := c.newTaintAdder(log.With("component", "startuptaint"))
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { adder.Run(ctx) })
	labeler := rollout.Labeler{Client: client, Namespace: c.Namespace, DaemonSet: dataplaneDaemonSet, Log: log.With("component", "rollout")}
	wg.Go(func() { labeler.Run(ctx) })
	if c.HTTPAddress != "" {
		wg.Go(func() {
			if err := process.ServeMetrics(ctx, c.HTTPAddress, newReadinessHandler(objects, log)); err != nil { // the probe then fails
				log.Error("stopped serving /readyz", "error", err)
			}
		})
	}
	wg.Go(func() {
		if err := writer.Run(ctx); err != nil { // the removal of endpoints must continue
			log.Error("stopped writing the status of routes", "error", err)
		}
	})
	nodefailure.New(nodefailure.Config{Core: client.CoreV1().RESTClient(), Objects: objects, Timeout: c.After, Log: log}).Run(ctx)
	return nil
}

func (c *config) newTaintAdder(log *slog.Logger) (*startuptaint.Adder, error) {
	config, err := kubeclient.LoadConfig(c.Kubeconfig)
	if err != nil {
		return nil, err
	}
	return startuptaint.NewAdder(startuptaint.AdderConfig{
		REST: config, Namespace: c.Namespace, DaemonSet: registrarDaemonSet, OnlyRemoves: !c.StartupTaint, Log: log,
	})
}

func (c *config) newStatusWriter(log *slog.Logger) (*routestatus.Writer, error) {
	config, err := kubeclient.LoadConfig(c.Kubeconfig)
	if err != nil {
		return nil, err
	}
	pod, err := os.Hostname()
	if err != nil {
		return nil, fmt.Errorf("read the hostname, which names this process in the Lease: %w", err)
	}
	return routestatus.New(routestatus.Config{
		REST: config, Namespace: c.Namespace, Name: pod, PollInterval: gatewayapi.DefaultPollInterval, Shares: c.Shares, Log: log,
	})
}
