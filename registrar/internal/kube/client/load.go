package client

import (
	"fmt"

	clientgo "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

// New returns a client with the configuration from LoadConfig.
func New(path string) (clientgo.Interface, error) {
	client, _, err := NewWithMetadata(path)
	return client, err
}

// NewWithMetadata is like New, but also returns a client that reads only the metadata of objects of any kind.
func NewWithMetadata(path string) (clientgo.Interface, metadata.Interface, error) {
	config, err := LoadConfig(path)
	if err != nil {
		return nil, nil, err
	}
	client, err := clientgo.NewForConfig(config)
	if err != nil {
		return nil, nil, fmt.Errorf("create a client for the Kubernetes API: %w", err)
	}
	objects, err := metadata.NewForConfig(config)
	if err != nil {
		return nil, nil, fmt.Errorf("create a client for the Kubernetes API: %w", err)
	}
	return client, objects, nil
}

// LoadConfig returns the API server's address and the credentials from a kubeconfig file. If path is empty, it uses the
// in-cluster configuration.
func LoadConfig(path string) (*rest.Config, error) {
	if path == "" {
		config, err := rest.InClusterConfig()
		if err != nil {
			return nil, fmt.Errorf("--registry=kubernetes outside of a pod needs --kubeconfig: %w", err)
		}
		return Paced(config), nil
	}
	config, err := clientcmd.BuildConfigFromFlags("", path)
	if err != nil {
		return nil, fmt.Errorf("--kubeconfig %s: %w", path, err)
	}
	return Paced(config), nil
}
