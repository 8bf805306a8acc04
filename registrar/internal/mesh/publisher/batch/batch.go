// Package batch collects Envoy resources and applies them to the xDS cache as one change.
package batch

import (
	"log/slog"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
)

// Batch builds one cache.Batch.
type Batch struct {
	cache.Batch
	// Evict are resources to delete after the batch, unless a client subscribes to them.
	Evict []cache.Key

	log  *slog.Logger
	puts []put
}

// put holds the arguments of Put.
type put struct {
	key cache.Key
	msg proto.Message
	// inputs is set only by PutListener.
	inputs resource.Inputs
}

// New returns an empty batch.
func New(log *slog.Logger) *Batch {
	return &Batch{Set: map[cache.Kind][]cache.Resource{}, log: log}
}

// Put adds or replaces a resource. The batch owns msg from then on.
func (b *Batch) Put(kind cache.Kind, name string, msg proto.Message) {
	b.puts = append(b.puts, put{key: cache.Key{Kind: kind, Name: name}, msg: msg})
}

// PutListener is like Put for a listener that a running Envoy keeps through an upgrade, as long as its inputs stay the same.
func (b *Batch) PutListener(l *listenerv3.Listener, inputs resource.Inputs) {
	b.puts = append(b.puts, put{key: cache.Key{Kind: cache.Listener, Name: l.GetName()}, msg: l, inputs: inputs})
}

func (p put) serialize(c *cache.Cache) (cache.Resource, error) {
	if p.inputs != "" {
		return c.NewListener(p.key.Name, p.msg, string(p.inputs))
	}
	return c.NewResource(p.key.Name, p.msg)
}

// Delete removes resources. A Put of the same key in the same batch takes precedence.
func (b *Batch) Delete(keys ...cache.Key) { b.Remove = append(b.Remove, keys...) }

// ApplyTo applies the changes and then the evictions.
func (b *Batch) ApplyTo(c *cache.Cache) {
	for _, p := range b.puts {
		r, err := p.serialize(c)
		if err != nil { // a bug in a builder
			b.log.Error("cannot serialize a resource; Envoy keeps the previous version", "kind", p.key.Kind.String(), "name", p.key.Name, "error", err)
			continue
		}
		b.Set[p.key.Kind] = append(b.Set[p.key.Kind], r)
	}
	if len(b.Set)+len(b.Remove)+len(b.Absent)+len(b.Resend) > 0 {
		c.Apply(b.Batch)
	}
	if len(b.Evict) > 0 {
		c.Evict(b.Evict...)
	}
}
