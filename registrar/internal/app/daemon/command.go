package daemon

import (
	"errors"
	"net/netip"

	"github.com/spf13/cobra"
	"k8s.io/klog/v2"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
)

// NewCommand returns `registrar run`.
func NewCommand(s process.Streams) *cobra.Command {
	var c runConfig
	cmd := &cobra.Command{
		Use:   "run",
		Short: "run the node's control plane",
		Long: "Registers the pods that the CNI plugin reports, publishes their ports, and configures the node's\n" +
			"Envoy and mesh DNS. Restarting it does not close the pods' connections.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log, err := process.NewLogger(s.Err, c.LogLevel)
			if err != nil {
				return err
			}
			vip4, vip6, err := c.Mesh.Complete()
			c.Identity.setDefaults(c.Registry)
			if err := errors.Join(err, c.validate()); err != nil {
				return err
			}
			if err := c.projectionConfig(vip4, vip6).Validate(); err != nil {
				return err
			}
			// This logger is global and has no lock, so it is set before any Kubernetes client runs.
			klog.SetSlogLogger(log.With("component", "client-go"))
			d, err := newDaemon(cmd.Context(), c, []netip.Prefix{vip4, vip6}, log)
			if err != nil {
				return err
			}
			return process.IgnoreCanceled(d.run(cmd.Context()))
		},
	}
	c.addFlags(cmd.Flags())
	return cmd
}
