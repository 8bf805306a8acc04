package kubernetes

import (
	"context"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
)

// reported is a FederationPeer without its spec, which users own.
type reported struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Status            v1alpha1.FederationPeerStatus `json:"status"`
}

// Report writes a peer's status if it has changed. Conditions keep their last transition time.
func (p *Peers) Report(ctx context.Context, name string, s v1alpha1.FederationPeerStatus) error {
	peer := p.getObject(name)
	if peer == nil {
		return nil
	}
	conditions := slices.Clone(peer.Status.Conditions)
	for _, c := range s.Conditions {
		c.ObservedGeneration = peer.Generation
		meta.SetStatusCondition(&conditions, c)
	}
	s.Conditions, s.InForce = conditions, p.inForce[name]
	if equality.Semantic.DeepEqual(s, peer.Status) {
		return nil
	}
	object := reported{
		APIVersion: v1alpha1.GroupVersion().String(), Kind: v1alpha1.PeerKind,
		Name: name, UID: peer.UID,
		Status: s,
	}
	if err := p.client.applyObject(ctx, location{v1alpha1.PeerResource, name, "status"}, object, &v1alpha1.FederationPeer{}); err != nil {
		return fmt.Errorf("write the status of FederationPeer %s: %w", name, err)
	}
	return nil
}
