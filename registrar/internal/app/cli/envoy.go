package cli

import (
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/spf13/cobra"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/hold"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status/adminclient"
)

const (
	// defaultSuccessorTimeout is long enough for a replacement pod to start.
	defaultSuccessorTimeout = 30 * time.Second
	// defaultIdleTimeout is longer than most clients keep an idle connection open.
	defaultIdleTimeout = 30 * time.Second
	// defaultRollbackLimit lets the pod exit within 10 minutes, as it did in v0.6.0. That release neither controls a
	// draining Envoy nor finishes a rollout while one runs.
	defaultRollbackLimit = 9 * time.Minute
)

// envoyConfig holds the flags of `registrar envoy drain`.
type envoyConfig struct {
	// Socket is the registrar's admin socket, and Admin is Envoy's admin socket.
	Socket, Admin string
	// NetnsDir is the directory of the plugin's pins.
	NetnsDir string
	// SuccessorTimeout limits the wait for another Envoy.
	SuccessorTimeout time.Duration
	// IdleTimeout is how long connections without a request are kept.
	IdleTimeout time.Duration
	// Limit is the longest wait for requests and connections to finish. 0 means no limit.
	Limit time.Duration
	// RollbackLimit is the longest wait under a registrar of v0.6.0.
	RollbackLimit time.Duration
	// DNSSocket is the socket of the node's mesh DNS, or empty.
	DNSSocket string
	// HoldFile is the --hold-file of the same pod's mesh DNS, or empty.
	HoldFile string
}

// NewEnvoyCommand returns `registrar envoy`, with the subcommands ready and drain.
func NewEnvoyCommand(s process.Streams) *cobra.Command {
	var c envoyConfig
	cmd := &cobra.Command{
		Use:   "envoy",
		Short: "replace the node's Envoy without an outage",
		Long: "Two Envoys of one node can run at the same time, each with its own admin interface. Start the new\n" +
			"one, wait until `registrar envoy ready` succeeds for it, run `registrar envoy drain` for the old one, and\n" +
			"then stop it.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return errors.Join(cmd.Usage(), errors.New("a command is required"))
		},
	}
	cmd.PersistentFlags().StringVar(&c.Socket, "admin-socket", flags.DefaultAdminSocket, "the registrar's admin socket")
	cmd.PersistentFlags().StringVar(&c.Admin, "admin-path", flags.FindEnvoyAdmin(), "the Envoy to act on, identified by the --admin-path of its 'registrar bootstrap'; the variable "+flags.EnvoyAdminEnv+" changes the default")
	ready := &cobra.Command{
		Use:   "ready",
		Short: "succeed if an Envoy serves every pod of the node",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := adminclient.Fetch(cmd.Context(), c.Socket, status.EnvoyReadyPath+c.encodeQuery())
			return err
		},
	}
	drain := &cobra.Command{
		Use:   "drain",
		Short: "hand the node's new connections over to another Envoy, and wait until the old connections have closed",
		Long: "Waits until another Envoy serves every pod. This Envoy then stops accepting connections, and the\n" +
			"command returns when its last request and its last raw TCP connection have finished, or at the limit. It does\n" +
			"not stop Envoy. `registrar status` lists what is left.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if c.Limit < 0 {
				return fmt.Errorf("--limit %s: must be 0 or a positive duration", c.Limit)
			}
			if c.HoldFile != "" {
				// A failure must not end the drain, which would close the connections immediately.
				if held, err := hold.AcquireForDrain(c.HoldFile); err != nil {
					fmt.Fprintf(s.Err, "Envoy may stop before the drain ends: %v\n", err)
				} else {
					defer func() { _ = held.Close() }()
				}
			}
			defer shareSockets(cmd.Context(), c.Admin, s.Err)()
			cutoff, err := c.drain(cmd.Context())
			if cutoff != "" {
				fmt.Fprintf(s.Out, "%s, and this Envoy is still in use: `registrar status` lists the open requests and connections\n", cutoff)
			}
			return process.IgnoreCanceled(err)
		},
	}
	drain.Flags().DurationVar(&c.SuccessorTimeout, "successor-timeout", defaultSuccessorTimeout, "how long to wait for another Envoy; without one the command fails and changes nothing")
	drain.Flags().DurationVar(&c.IdleTimeout, "idle-time", defaultIdleTimeout, "minimum time for which idle connections stay open")
	drain.Flags().DurationVar(&c.Limit, "limit", 0, "maximum time to wait for requests and raw TCP connections, which are reset gradually before it; 0 waits until they have finished")
	drain.Flags().DurationVar(&c.RollbackLimit, "rollback-limit", defaultRollbackLimit, "maximum time to wait under a registrar of v0.6.0, which does not control a draining Envoy")
	drain.Flags().StringVar(&c.DNSSocket, "dns-socket", "", "socket of 'registrar dns': if set, the command fails when neither mesh DNS nor another Envoy in the directory of --admin-path has served for --successor-timeout")
	drain.Flags().StringVar(&c.HoldFile, "hold-file", "", "the --hold-file of 'registrar dns': if set, that program keeps waiting while this command runs")
	drain.Flags().StringVar(&c.NetnsDir, "netns-dir", cniv1.DefaultNetnsDir, "the --netns-dir of 'registrar run': the command uses it to detect that the mesh was uninstalled, and then stops waiting")
	cmd.AddCommand(ready, drain)
	return cmd
}

func (c envoyConfig) encodeQuery() string { return "?" + url.Values{"admin": {c.Admin}}.Encode() }
