package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/installer"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/portmode"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/podnet"
)

// uninstallConfig selects what is removed, and from where.
type uninstallConfig struct {
	flags.ChainDirs
	flags.NodePaths
	Binary, CA bool
}

// NewUninstallCommand returns `registrar uninstall`.
func NewUninstallCommand(s process.Streams) *cobra.Command {
	var c uninstallConfig
	cmd := &cobra.Command{
		Use:   "uninstall",
		Short: "remove the mesh from this node",
		Long: "Removes the plugin from every network configuration, and then the mesh from the node: its pods\n" +
			"continue without their capture and their access rules, and the plugin's pins and notes, certificates and keys\n" +
			"are removed. Run it in the node's own mount and network namespaces. A registrar does the same when the mesh\n" +
			"is deleted; uninstall is for a node whose registrar was unavailable then.\n\n" +
			"The binary stays, because runtimes call it to delete pods that were added with it; it succeeds without a\n" +
			"registrar. For another installation, the names and addresses of services stay too, and so does the built-in\n" +
			"CA of a single machine; in a cluster the CA is not on the nodes.\n\n" +
			"Exit status: 0 when everything is removed; 1 when something remains or a registrar is running.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runUninstall(cmd.Context(), c, s) },
	}
	f := cmd.Flags()
	c.ChainDirs.AddFlags(f, flags.DefaultConfDir, flags.DefaultBinDir)
	c.NodePaths.AddFlags(f)
	f.BoolVar(&c.Binary, "remove-binary", false, "also remove the binary; pods that were added with it can then no longer be deleted, so delete them first")
	f.BoolVar(&c.CA, "remove-ca", false, "also remove the built-in CA of a single machine; peers that trust it will not trust a later installation")
	return cmd
}

func runUninstall(ctx context.Context, c uninstallConfig, s process.Streams) (err error) {
	if err := errors.Join(c.ChainDirs.Validate(), c.NodePaths.Validate()); err != nil {
		return err
	}
	if isListening(ctx, c.CNISocket) {
		return fmt.Errorf("a registrar serves on %s and would restore the plugin: stop it first", c.CNISocket)
	}
	log := slog.New(slog.NewTextHandler(s.Err, &slog.HandlerOptions{Level: slog.LevelWarn}))
	// Hold the database lock throughout, so that no registrar is starting now or can start meanwhile.
	db, _, err := state.Open(filepath.Join(c.StateDir, state.FileName), log)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	pods, err := attach.New(attach.Config{
		DB: db, Log: log, NetnsDir: c.NetnsDir, SpoolDir: c.SpoolDir,
		Rules: podnet.Capture{NetnsDir: c.NetnsDir}, Filters: podnet.Filters{}, Pins: podnet.Capture{NetnsDir: c.NetnsDir},
	})
	if err != nil {
		return err
	}
	changes, err := installer.Uninstall(ctx, c.ConfDir)
	for _, done := range changes {
		fmt.Fprintf(s.Out, "%s: %s\n", done.File, done.What)
	}
	if err != nil {
		return err
	}
	if len(changes) == 0 {
		fmt.Fprintf(s.Out, "%s: no network configuration has the plugin\n", c.ConfDir)
	}
	if err := errors.Join(podnet.Dismantle(pods, c.NetnsDir, c.StateDir), portmode.Forget(db, log)); err != nil {
		return fmt.Errorf("remove the mesh from the node's pods: %w", err)
	}
	fmt.Fprintf(s.Out, "%s, %s and certificates: removed; the node's pods continue without the mesh\n", c.NetnsDir, c.SpoolDir)
	if err := c.keepOrRemoveCA(s); err != nil || !c.Binary {
		return err
	}
	removed, err := installer.RemoveBinary(c.BinDir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err == nil {
		fmt.Fprintf(s.Out, "%s: %s\n", removed.File, removed.What)
	}
	return err
}

// keepOrRemoveCA reports that the built-in CA is kept, or removes it.
func (c uninstallConfig) keepOrRemoveCA(s process.Streams) error {
	dir := filepath.Join(c.StateDir, state.CADir)
	if _, err := os.Lstat(dir); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if !c.CA {
		fmt.Fprintf(s.Out, "%s: the built-in CA is kept; --remove-ca removes it\n", dir)
		return nil
	}
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("remove the built-in CA: %w", err)
	}
	fmt.Fprintf(s.Out, "%s: removed\n", dir)
	return nil
}
