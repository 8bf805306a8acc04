package kubernetes

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// Settings are the mesh's settings according to the signer's ConfigMap, which nodes cannot write. An empty field is
// unknown.
type Settings struct {
	TrustDomain string
	VIP4, VIP6  string
}

// ReadSettings returns the settings that the signer has published. They are empty before its first start.
func ReadSettings(ctx context.Context, client kubernetes.Interface, namespace string) (Settings, error) {
	ctx, cancel := context.WithTimeout(ctx, rootsTimeout)
	defer cancel()
	m, err := client.CoreV1().ConfigMaps(namespace).Get(ctx, bundleConfigMap, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return Settings{}, nil
	}
	if err != nil {
		return Settings{}, fmt.Errorf("read ConfigMap %s/%s: %w", namespace, bundleConfigMap, err)
	}
	out := Settings{TrustDomain: m.Data[trustDomainKey], VIP4: m.Data[vip4Key], VIP6: m.Data[vip6Key]}
	// The stored data of signers up to v0.3.0 has the trust domain only in the root.
	if block, _ := pem.Decode([]byte(m.Data[bundleKey])); block != nil {
		if root, err := x509.ParseCertificate(block.Bytes); err == nil && len(root.URIs) == 1 {
			out.TrustDomain = root.URIs[0].Host
		}
	}
	return out, nil
}
