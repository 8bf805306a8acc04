package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

// federation holds the two meshes of the demo and the client pod.
type federation struct {
	prober // sends from client

	*meshes.Pair
	// client is a pod of the consumer that serves nothing.
	client *meshes.Pod
}

// runFederation creates the meshes and the pods, runs the checks and cleans up.
func runFederation(ctx context.Context, out io.Writer, s settings) error {
	bin, err := filepath.Abs(s.bin)
	if err != nil {
		return fmt.Errorf("find %s: %w", s.bin, err)
	}
	begin := time.Now()
	pair, err := meshes.StartPair(ctx, node.Options{Bin: bin, Envoy: s.envoy})
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "two meshes, each with its own node and CA: %s\n", elapsedSince(begin))
	r := &report{out: out}
	err = showFederation(ctx, &federation{Pair: pair}, r, s.keep)
	if err != nil && !isInterrupt(ctx, err) {
		for _, m := range []*meshes.Mesh{pair.Owner, pair.Consumer} {
			err = sandbox.KeepLogs(m.Path(meshes.LogDir), "demo", err)
		}
	}
	if closeErr := pair.Close(context.WithoutCancel(ctx)); closeErr != nil {
		err = errors.Join(err, fmt.Errorf("clean up: %w", closeErr))
	}
	if r.passed+r.failed > 0 && !s.keep && !isInterrupt(ctx, err) {
		r.printTotals()
	}
	return err
}

// showFederation creates the pods, runs the checks and, with keep, waits for Ctrl-C.
func showFederation(ctx context.Context, f *federation, r *report, keep bool) error {
	begin := time.Now()
	if err := f.addPods(ctx); err != nil {
		return err
	}
	if err := f.Export(ctx, federationv1alpha1.Export{Service: "payments.shop"}); err != nil {
		return err
	}
	if err := meshes.WaitImported(ctx, f.Client, imported); err != nil {
		return err
	}
	fmt.Fprintf(r.out, "their pods; mesh-a exports payments.shop, and mesh-b imports it: %s\n\n", elapsedSince(begin))
	r.printHeader()
	for _, c := range f.listChecks() {
		r.runCheck(ctx, c)
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if keep {
		r.printTotals()
		if err := f.Export(ctx, federationv1alpha1.Export{Service: "payments.shop"}); err != nil {
			return err
		}
		fmt.Fprintf(r.out, "\nIt runs until Ctrl-C. From another terminal, as root:\n")
		for _, m := range []*meshes.Mesh{f.Owner, f.Consumer} {
			fmt.Fprintf(r.out, "  # a shell on the node of %s\n  %s bash\n", m.Domain, m.Enter())
		}
		fmt.Fprintf(r.out, "  # a request from the client pod\n  %s nsenter -t %d -n -m curl -si http://%s:8080/\n", f.Consumer.Enter(), f.client.PID, imported)
		<-ctx.Done()
		fmt.Fprintln(r.out, "removing everything that it created")
	}
	if r.failed > 0 {
		return errFailed
	}
	return nil
}

// addPods adds pods with the same addresses in both meshes, so that a request that wrongly stays in the caller's
// mesh reaches a different pod and is detected.
func (f *federation) addPods(ctx context.Context) error {
	serve := func(name, service string) node.PodSpec {
		return node.PodSpec{
			Name: name, Namespace: "shop",
			Annotations: map[string]string{keyService: service, keyPorts: "8080,9090=h2,5432=tcp"},
			Servers:     []node.Server{{Container: "app", Listen: []string{"http:8080", "h2:9090", "tcp:5432"}}},
		}
	}
	for _, add := range []struct {
		mesh *meshes.Mesh
		spec node.PodSpec
	}{
		{f.Owner, serve("payments-1", "payments")},
		{f.Owner, serve("ledger-1", "ledger")},
		{f.Consumer, serve("local-1", "payments")},
	} {
		if _, err := add.mesh.AddPod(ctx, add.spec); err != nil {
			return err
		}
		for _, port := range []uint16{8080, 9090, 5432} {
			if err := add.mesh.WaitHealthy(ctx, "shop/"+add.spec.Annotations[keyService], port, 1); err != nil {
				return err
			}
		}
	}
	var err error
	if f.client, err = f.Consumer.AddPod(ctx, node.PodSpec{Name: "client", Annotations: map[string]string{keyPorts: "none"}}); err != nil {
		return err
	}
	f.prober = prober{f.client.Client}
	return nil
}
