package daemon

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/collect"
	"github.com/portolan-mesh/portolan/registrar/internal/installer"
	"github.com/portolan-mesh/portolan/registrar/internal/installer/daemonset"
	kubeclient "github.com/portolan-mesh/portolan/registrar/internal/kube/client"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/startuptaint"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// initInstaller creates the components that keep the plugin installed and remove the startup taint.
func (d *daemon) initInstaller() error {
	c := d.cfg.Install
	if err := d.initTaintRemover(); err != nil {
		return err
	}
	if !c.Enabled() {
		return nil
	}
	cfg, err := c.BuildConfig(d.cfg.NodePaths)
	if err != nil {
		return err
	}
	cfg.Instance, cfg.Log, cfg.Metrics = d.cfg.Mesh.Node+"-"+rand.Text(), d.componentLogger("installer"), d.metrics
	if d.cluster != nil {
		cfg.Report = func(problem string) { d.cluster.reporter.ReportNode(d.cfg.Mesh.Node, model.ReasonNotChained, problem) }
	}
	if d.removal != nil { // a nil pointer in an interface is not nil
		cfg.Removal = d.removal
	}
	d.installer, err = installer.New(cfg)
	return err
}

// initTaintRemover does nothing outside a DaemonSet, for whose nodes alone the controller adds the taint.
func (d *daemon) initTaintRemover() error {
	if d.cfg.Install.DaemonSet == "" {
		return nil
	}
	config, err := kubeclient.LoadConfig(d.cfg.Cluster.Kubeconfig)
	if err != nil {
		return fmt.Errorf("--daemonset: %w", err)
	}
	d.taint, err = startuptaint.NewRemover(startuptaint.RemoverConfig{
		REST: config, Node: d.cfg.Mesh.Node, Log: d.componentLogger("startuptaint"), Metrics: d.metrics,
		IsChained:      func() bool { return d.installer != nil && d.checkChain() == nil },
		IsReady:        func() bool { return d.checkReadiness().Describe() == "" },
		IsUninstalling: d.isUninstalling,
	})
	return err
}

// initRemoval creates the watch on the registrar's DaemonSet. Without the watch, nothing is ever uninstalled.
func (d *daemon) initRemoval() error {
	namespace, name, ok := strings.Cut(d.cfg.Install.DaemonSet, "/")
	if !ok || !d.cfg.Install.Enabled() {
		return nil
	}
	client, err := kubeclient.New(d.cfg.Cluster.Kubeconfig)
	if err != nil {
		return fmt.Errorf("--daemonset: %w", err)
	}
	d.removal = daemonset.New(daemonset.Config{Client: client, Namespace: namespace, Name: name, Log: d.componentLogger("installer")})
	return nil
}

// isUninstalling reports whether the registrar has seen that the mesh is being deleted.
func (d *daemon) isUninstalling() bool { return d.removal != nil && d.removal.Seen() }

// runInstaller keeps the plugin installed until ctx is canceled. If the mesh was deleted, it then uninstalls the
// plugin. The CNI socket must be open for the whole call.
func (d *daemon) runInstaller(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	if d.removal != nil {
		// The watch must outlive ctx, because the installer checks the DaemonSet during shutdown.
		watching, stop := context.WithCancel(context.WithoutCancel(ctx))
		defer stop()
		go d.removal.Run(watching)
	}
	if d.installer != nil {
		g.Go(func() error { return d.installer.Run(ctx) })
	}
	if d.taint != nil {
		g.Go(func() error {
			d.taint.Run(ctx)
			return nil
		})
	}
	return g.Wait()
}

// checkReadiness returns why pods cannot join the mesh now.
func (d *daemon) checkReadiness() collect.Readiness {
	return collect.Readiness{
		DataPlane: cmp.Or(d.pods.LastProbeError(), d.publisher.CheckReady(), d.names.CheckReady()),
		Sockets:   d.lost.describe(), Roots: checkRoots(d.identities.Bundle(), d.cfg.Mesh.TrustDomain), Chain: d.checkChain(),
	}
}

// checkChain returns why the plugin is not in the CNI chain. It returns nil if the plugin is chained, or if another
// process installs it.
func (d *daemon) checkChain() error {
	if d.installer == nil {
		return nil
	}
	s := d.installer.State()
	if s.Chained {
		return nil
	}
	return fmt.Errorf("the plugin is not in the CNI chain: %w", s.Err)
}
