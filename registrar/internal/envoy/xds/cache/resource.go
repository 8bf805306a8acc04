package cache

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// typePrefix is what precedes a message name in an Any's type URL.
const typePrefix = "type.googleapis.com/"

// versionBytes is how many bytes of the hash form a version: 16 hex digits. It only has to distinguish
// successive contents of one name.
const versionBytes = 8

// Resource is one named configuration object, serialized once and shared by all streams. It is immutable, so
// the bytes that Body points to must never be modified.
type Resource struct {
	// Name is the xDS resource name, byte for byte as clients ask for it.
	Name string
	// Version is a hash of Body's bytes: the same content has the same version
	// in every process. Cache.NewListener appends further hashes.
	Version string
	// Body is the serialized message.
	Body *anypb.Any
}

// NewResource serializes m deterministically and derives the version from the bytes. The caller must put
// repeated fields and nested Any values into a fixed order.
func NewResource(name string, m proto.Message) (Resource, error) {
	if name == "" || name == wildcardName {
		return Resource{}, fmt.Errorf("resource name %q: %w", name, errName)
	}
	body, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return Resource{}, fmt.Errorf("serialize resource %q: %w", name, err)
	}
	return Resource{
		Name:    name,
		Version: computeVersion(body),
		Body: &anypb.Any{
			TypeUrl: typePrefix + string(m.ProtoReflect().Descriptor().FullName()),
			Value:   body,
		},
	}, nil
}

// NewResource is like the function NewResource, but first passes m to Config.Adapt.
func (c *Cache) NewResource(name string, m proto.Message) (Resource, error) {
	if c.adapt != nil {
		c.adapt(m)
	}
	return NewResource(name, m)
}

var errName = errors.New(`must be neither empty nor "*"`)

func computeVersion(body []byte) string {
	sum := sha256.Sum256(body)
	var text [2 * versionBytes]byte
	hex.Encode(text[:], sum[:versionBytes])
	return string(text[:])
}

// emptyAssignment is the response for a load assignment that does not exist. With it the cluster becomes active
// without endpoints, instead of warming until a timeout. ok is false if the name cannot be serialized.
func emptyAssignment(name string) (r Resource, ok bool) {
	r, err := NewResource(name, &endpointv3.ClusterLoadAssignment{ClusterName: name})
	return r, err == nil
}
