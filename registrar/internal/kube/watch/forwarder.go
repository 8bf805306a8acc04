package watch

import (
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"
)

// Change is a change of one resource's objects.
type Change[T any] struct {
	Objects []T
	// Deleted is set if Objects holds one object, which was deleted. Complete is set if it holds all objects, which
	// replace the earlier ones.
	Deleted, Complete bool
}

// Forward returns a store for NewReflector that keeps nothing, and passes every change on to sink. It converts each
// object as it arrives, so that a streamed list never holds all API objects in memory.
func Forward[In metav1.Object, Out any](convert func(In) Out, sink func(Change[Out])) cache.TransformingStore {
	return forwarder[In, Out]{convert: convert, sink: sink}
}

type forwarder[In metav1.Object, Out any] struct {
	convert func(In) Out
	sink    func(Change[Out])
}

// converted replaces an API object while the reflector collects a streamed list.
type converted[T any] struct {
	key   cache.ObjectName
	value T
}

// GetObjectMeta implements metav1.ObjectMetaAccessor, from which the reflector derives an object's key.
func (c *converted[T]) GetObjectMeta() metav1.Object {
	return &metav1.ObjectMeta{Namespace: c.key.Namespace, Name: c.key.Name}
}

// Transformer implements cache.TransformingStore.
func (f forwarder[In, Out]) Transformer() cache.TransformFunc {
	return func(object any) (any, error) { return f.convertObject(object) }
}

// Add implements cache.ReflectorStore.
func (f forwarder[In, Out]) Add(object any) error { return f.forward(Change[Out]{}, object) }

// Update implements cache.ReflectorStore.
func (f forwarder[In, Out]) Update(object any) error { return f.forward(Change[Out]{}, object) }

// Delete implements cache.ReflectorStore.
func (f forwarder[In, Out]) Delete(object any) error {
	return f.forward(Change[Out]{Deleted: true}, object)
}

// Replace implements cache.ReflectorStore.
func (f forwarder[In, Out]) Replace(list []any, _ string) error {
	return f.forward(Change[Out]{Complete: true}, list...)
}

// Resync implements cache.ReflectorStore; there is nothing to do.
func (forwarder[In, Out]) Resync() error { return nil }

// forward adds objects to change and passes it to the sink.
func (f forwarder[In, Out]) forward(change Change[Out], objects ...any) error {
	for _, object := range objects {
		c, err := f.convertObject(object)
		if err != nil {
			return err
		}
		change.Objects = append(change.Objects, c.value)
	}
	f.sink(change)
	return nil
}

func (f forwarder[In, Out]) convertObject(object any) (*converted[Out], error) {
	switch o := object.(type) {
	case *converted[Out]:
		return o, nil
	case In:
		return &converted[Out]{key: cache.MetaObjectToName(o), value: f.convert(o)}, nil
	}
	return nil, fmt.Errorf("a watch of %T delivered a %T", *new(In), object)
}
