package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

const (
	// The namespaces with and without the label aether.io/services.
	labeled, unlabeled = "shop", "bench"
	// waitTimeout limits every wait for an event.
	waitTimeout = 60 * time.Second
	// writerNode runs the pods and writes the endpoints, readerNode receives them.
	writerNode, readerNode = 1, 2
)

// rig holds the state that the measurements share.
type rig struct {
	lab       lab.Lab
	config    *rest.Config
	client    kubernetes.Interface
	installed bool
}

// newRig creates the namespaces and waits until pods can be created in them.
func newRig(ctx context.Context, l lab.Lab) (*rig, error) {
	config, err := clientcmd.BuildConfigFromFlags("", filepath.Join(l.Dir, "kubeconfig"))
	if err != nil {
		return nil, err
	}
	config.QPS = -1
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	r := &rig{lab: l, config: config, client: client}
	return r, errors.Join(r.createNamespace(ctx, unlabeled, nil), r.createNamespace(ctx, labeled, map[string]string{annotation.KeyServices: "true"}))
}

func (r *rig) createNamespace(ctx context.Context, name string, labels map[string]string) error {
	_, err := r.client.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{Name: name, Labels: labels}, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	return pollUntil(ctx, 50*time.Millisecond, "the account of the pods", func() (bool, error) {
		_, err := r.client.CoreV1().ServiceAccounts(name).Get(ctx, "default", metav1.GetOptions{})
		return err == nil, err
	})
}

// ensureMesh installs the mesh if it is not installed.
func (r *rig) ensureMesh(ctx context.Context) error {
	if r.installed {
		return nil
	}
	if err := r.lab.Install(ctx); err != nil {
		return fmt.Errorf("install the mesh: %w", err)
	}
	r.installed = true
	return nil
}

// uninstallMesh uninstalls the mesh.
func (r *rig) uninstallMesh(ctx context.Context) error {
	if err := r.lab.Uninstall(ctx); err != nil {
		return fmt.Errorf("uninstall the mesh: %w", err)
	}
	r.installed = false
	return nil
}

// pollUntil calls check at this interval until it reports true.
func pollUntil(ctx context.Context, pause time.Duration, what string, check func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	ticker := time.NewTicker(pause)
	defer ticker.Stop()
	for {
		done, err := check()
		if done {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("wait for %s: %w", what, ctx.Err()), err)
		case <-ticker.C:
		}
	}
}
