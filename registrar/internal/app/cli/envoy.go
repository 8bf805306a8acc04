package cli

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/spf13/cobra"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/handover"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status/adminclient"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
)

const (
	// defaultSuccessorTimeout is long enough for a replacement pod to start.
	defaultSuccessorTimeout = 30 * time.Second
	// defaultIdleTimeout is longer than most clients keep an idle connection open.
	defaultIdleTimeout = 30 * time.Second
	// drainInterval is how often the drain's progress is polled.
	drainInterval = 500 * time.Millisecond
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
			defer shareSockets(cmd.Context(), c.Admin, s.Err)()
			inUse, err := c.drain(cmd.Context())
			if inUse {
				fmt.Fprintf(s.Out, "the limit of %s has passed, and this Envoy is still in use: `registrar status` lists the open requests and connections\n", c.Limit)
			}
			return process.IgnoreCanceled(err)
		},
	}
	drain.Flags().DurationVar(&c.SuccessorTimeout, "successor-timeout", defaultSuccessorTimeout, "how long to wait for another Envoy; without one the command fails and changes nothing")
	drain.Flags().DurationVar(&c.IdleTimeout, "idle-time", defaultIdleTimeout, "minimum time for which idle connections stay open")
	drain.Flags().DurationVar(&c.Limit, "limit", 0, "maximum time to wait for requests and raw TCP connections; 0 waits until they have finished")
	drain.Flags().StringVar(&c.NetnsDir, "netns-dir", cniv1.DefaultNetnsDir, "the --netns-dir of 'registrar run': the command uses it to detect that the mesh was uninstalled, and then stops waiting")
	cmd.AddCommand(ready, drain)
	return cmd
}

func (c envoyConfig) encodeQuery() string { return "?" + url.Values{"admin": {c.Admin}}.Encode() }

// drain polls the registrar until the Envoy is unused or the limit has passed. It reports whether the Envoy is still in
// use.
func (c envoyConfig) drain(ctx context.Context) (inUse bool, err error) {
	poll := time.NewTicker(drainInterval)
	defer poll.Stop()
	last := time.Now()  // when the Envoy was last known to be draining
	var begun time.Time // when the drain began, if known
	installed := attach.Installed(c.NetnsDir)
	for {
		if installed && !attach.Installed(c.NetnsDir) {
			begun = time.Time{} // the mesh was uninstalled, so no other Envoy serves the node
		}
		p, err := c.fetchProgress(ctx, begun)
		switch {
		case err == nil && p.Waiting == "":
			last, begun, inUse = time.Now(), p.Since, len(p.Left) > 0
			drained := last.Sub(begun)
			if !inUse && drained >= c.IdleTimeout || c.Limit > 0 && drained >= c.Limit {
				return inUse, nil
			}
		case time.Since(last) > c.SuccessorTimeout:
			if err == nil {
				err = errors.New(p.Waiting)
			}
			return false, fmt.Errorf("this Envoy is not drained, because no other Envoy can replace it: %w", err)
		}
		select {
		case <-ctx.Done():
			return false, ctx.Err()
		case <-poll.C:
		}
	}
}

// fetchProgress returns the drain's progress. The request also starts the drain, or tells a restarted registrar about
// it. Once the drain has started, it continues even if the registrar is unavailable, and Envoy is queried directly.
// begun is zero until the drain has started.
func (c envoyConfig) fetchProgress(ctx context.Context, begun time.Time) (p handover.Progress, err error) {
	_, err = adminclient.FetchJSON(ctx, c.Socket, status.EnvoyDrainPath+c.encodeQuery(), &p)
	if begun.IsZero() {
		return p, err
	}
	if err != nil || p.Waiting != "" {
		p = handover.Progress{}
		p.Left, err = handover.Left(ctx, c.Admin)
	}
	p.Since = begun
	return p, err
}
