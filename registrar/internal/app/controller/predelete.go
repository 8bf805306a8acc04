package controller

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/installer/daemonset"
	kubeclient "github.com/portolan-mesh/portolan/registrar/internal/kube/client"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/startuptaint"
)

// preDeleteTimeout is below Helm's default timeout of five minutes, so that Helm prints this command's error.
const preDeleteTimeout = 4 * time.Minute

// NewPreDeleteCommand returns `registrar pre-delete`, which the Helm chart runs before it is uninstalled.
func NewPreDeleteCommand() *cobra.Command {
	var kubeconfig, namespace string
	var timeout time.Duration
	var fromTemplate bool
	cmd := &cobra.Command{
		Use:    "pre-delete",
		Short:  "delete the mesh's DaemonSets, and wait until the registrars have cleaned up their nodes",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			client, err := kubeclient.New(kubeconfig)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeoutCause(cmd.Context(), timeout, fmt.Errorf("timed out after %s: recover or delete the nodes "+
				"that are down and run helm uninstall again, or add --no-hooks and later run `registrar uninstall` on these nodes", timeout))
			defer cancel()
			deletion := daemonset.Deletion{Namespace: namespace, Names: []string{registrarDaemonSet, dataplaneDaemonSet}}
			if fromTemplate {
				deletion.TemplateJob = "portolan-pre-delete"
			}
			err = daemonset.Delete(ctx, client, deletion)
			if errors.Is(err, daemonset.ErrNotOwned) {
				cmd.Println("nothing was deleted:", err)
				return nil
			}
			if err != nil {
				return err
			}
			return startuptaint.RemoveTemporary(ctx, client.CoreV1().Nodes()) // in case no controller runs
		},
	}
	f := cmd.Flags()
	f.StringVar(&kubeconfig, "kubeconfig", "", "path of the kubeconfig file (default: the pod's service account)")
	f.StringVar(&namespace, "namespace", flags.DefaultNamespace, "namespace of the mesh's own pods")
	f.DurationVar(&timeout, "timeout", preDeleteTimeout, "how long to wait for the pods to terminate")
	f.BoolVar(&fromTemplate, "from-template", false, "do nothing unless Argo CD has created the Job, because helm uninstall has not")
	return cmd
}
