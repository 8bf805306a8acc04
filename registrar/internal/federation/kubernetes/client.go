package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	kubewatch "github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
)

const (
	// fieldManager owns the fields that the federator writes.
	fieldManager = "portolan-federation"
	// callTimeout limits one write request.
	callTimeout = 10 * time.Second
)

// Client reads and writes the objects of the federation in the mesh's namespace.
type Client struct {
	rest      *rest.RESTClient
	namespace string
	codec     runtime.ParameterCodec
}

// NewClient returns a client with the address and credentials of config, which it does not change.
func NewClient(config *rest.Config, namespace string) (*Client, error) {
	scheme := runtime.NewScheme()
	if err := v1alpha1.AddToScheme(scheme); err != nil {
		return nil, err
	}
	metav1.AddToGroupVersion(scheme, schema.GroupVersion{Version: "v1"}) // a failure's Status
	config = rest.CopyConfig(config)
	gv := v1alpha1.GroupVersion()
	config.GroupVersion, config.APIPath = &gv, "/apis"
	config.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	config.UserAgent = rest.DefaultKubernetesUserAgent()
	client, err := rest.RESTClientFor(config)
	if err != nil {
		return nil, fmt.Errorf("create a client for the Kubernetes API at %s: %w", config.Host, err)
	}
	return &Client{rest: client, namespace: namespace, codec: runtime.NewParameterCodec(scheme)}, nil
}

// location identifies an object or one of its subresources.
type location struct{ resource, name, subresource string }

// applyObject writes an object with a forced server-side apply, and decodes the result into stored.
func (c *Client) applyObject(ctx context.Context, at location, object any, stored runtime.Object) error {
	body, err := json.Marshal(object)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	force := true
	return c.rest.Patch(types.ApplyPatchType).Namespace(c.namespace).Resource(at.resource).Name(at.name).SubResource(at.subresource).
		VersionedParams(&metav1.PatchOptions{FieldManager: fieldManager, Force: &force}, c.codec).Body(body).Do(ctx).Into(stored)
}

func (c *Client) deleteObject(ctx context.Context, resource, name string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return c.rest.Delete().Namespace(c.namespace).Resource(resource).Name(name).Do(ctx).Error()
}

// mirror is an informer cache of one resource. It keeps its last state while the API server is unavailable.
type mirror struct {
	cache.Store
	controller cache.Controller
	// changed is signaled after each change.
	changed chan struct{}
}

// newMirror returns an empty mirror, which its controller fills. matters reports whether an update counts as a
// change. each, which may be nil, is called for every added, changed or deleted object.
func (c *Client) newMirror(resource string, example runtime.Object, matters func(old, now metav1.Object) bool, each func(o any, gone bool)) *mirror {
	m := &mirror{changed: make(chan struct{}, 1)}
	note := func(o any, gone bool) {
		if each != nil {
			each(o, gone)
		}
		trySignal(m.changed)
	}
	m.Store, m.controller = cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: kubewatch.Resource(c.rest, resource, c.namespace),
		ObjectType:    example,
		Transform:     withoutManagers,
		Handler: cache.ResourceEventHandlerFuncs{
			AddFunc: func(o any) { note(o, false) },
			UpdateFunc: func(old, now any) {
				before, ok1 := old.(metav1.Object)
				after, ok2 := now.(metav1.Object)
				if ok1 && ok2 && matters(before, after) {
					note(now, false)
				}
			},
			DeleteFunc: func(o any) {
				if last, ok := o.(cache.DeletedFinalStateUnknown); ok {
					o = lastSeen(last.Obj)
				}
				note(o, true)
			},
		},
	})
	return m
}

// withoutManagers drops managedFields, which is as large as the rest of the object.
func withoutManagers(o any) (any, error) {
	if object, ok := o.(metav1.Object); ok {
		object.SetManagedFields(nil)
	}
	return o, nil
}

// lastSeen returns a copy of an object that a relist no longer contains. It clears the resource version, which
// is older than the deletion.
func lastSeen(o any) any {
	object, ok := o.(runtime.Object)
	if !ok {
		return o
	}
	object = object.DeepCopyObject()
	if m, ok := object.(metav1.Object); ok {
		m.SetResourceVersion("")
	}
	return object
}

// newVersion reports whether the resource version has changed.
func newVersion(old, now metav1.Object) bool {
	return old.GetResourceVersion() != now.GetResourceVersion()
}

func trySignal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
