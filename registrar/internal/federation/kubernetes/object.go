package kubernetes

import (
	"crypto/sha256"
	"encoding/hex"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"

	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/api/limit"
	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/consumer"
)

const (
	// MaxObject is the largest protobuf-encoded service that fits into an ImportedService. Each byte can take
	// six bytes in JSON, and the API server stores up to 1.5 MiB.
	MaxObject = 1 << 18
	// maxPorts is the maximum length of spec.ports, in bytes.
	maxPorts = 16384
	// hashPrefix marks the part of an object name that is a hash of the ID.
	hashPrefix = "id-"
)

// objectName returns the name of the ImportedService for a peer's resource ID. It is PEER.ID if that is a
// valid name, and otherwise uses a hash of the ID. Peer names contain no dots, so names cannot collide across
// peers.
func objectName(peer, id string) string {
	name := peer + "." + id
	if len(validation.IsDNS1123Subdomain(name)) == 0 && !strings.HasPrefix(id, hashPrefix) {
		return name
	}
	sum := sha256.Sum256([]byte(id))
	return peer + "." + hashPrefix + hex.EncodeToString(sum[:20])
}

// objectOf converts a service to an ImportedService that is owned by its FederationPeer.
func objectOf(k known) (*v1alpha1.ImportedService, error) {
	s := &hamlettypes.FederatedService{}
	if err := proto.Unmarshal(k.service, s); err != nil {
		return nil, err
	}
	text, err := protojson.Marshal(s)
	if err != nil {
		return nil, err
	}
	return &v1alpha1.ImportedService{
		APIVersion: v1alpha1.GroupVersion().String(), Kind: v1alpha1.ServiceKind,
		Name: objectName(k.peer, k.id), OwnerReferences: []metav1.OwnerReference{{
			APIVersion: v1alpha1.GroupVersion().String(), Kind: v1alpha1.PeerKind, Name: k.peer, UID: k.owner,
		}},
		Spec: v1alpha1.ImportedServiceSpec{
			Peer: k.peer, ID: k.id, Host: limit.Cut(s.GetFqdn(), 253), Ports: formatPorts(s), State: k.state, Service: runtime.RawExtension{Raw: text},
		},
	}, nil
}

// serviceOf returns the encoded service in an object.
func serviceOf(o *v1alpha1.ImportedService) ([]byte, error) {
	s := &hamlettypes.FederatedService{}
	// A newer release may have written fields that this release does not know.
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(o.Spec.Service.Raw, s); err != nil {
		return nil, err
	}
	return proto.MarshalOptions{Deterministic: true}.Marshal(s)
}

// formatPorts returns the ports of a service's name in the syntax of the ports annotation.
func formatPorts(s *hamlettypes.FederatedService) string {
	var out []string
	for _, p := range consumer.ListPorts(s) {
		text := strconv.Itoa(int(p.Number))
		if p.Protocol != port.HTTP {
			text += "=" + p.Protocol.String()
		}
		out = append(out, text)
	}
	return limit.Cut(strings.Join(out, ","), maxPorts)
}
