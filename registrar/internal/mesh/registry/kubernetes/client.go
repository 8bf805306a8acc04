package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
)

const (
	// fieldManager owns the fields of our objects in server-side apply.
	fieldManager = "portolan-registrar"
	// callTimeout limits the duration of one write.
	callTimeout = 10 * time.Second
)

// client reads and writes ServiceEndpoints at the API server.
type client struct {
	rest  *rest.RESTClient
	http  *http.Client
	codec runtime.ParameterCodec
	own   ownNode
}

// ownNode is the node to which the registrar's token is bound.
type ownNode struct {
	mu    sync.Mutex // held during the request
	asked bool
	uid   types.UID
}

// newClient creates a client from config, which it does not change.
func newClient(config *rest.Config) (*client, error) {
	scheme := runtime.NewScheme()
	if err := v1alpha1.AddToScheme(scheme); err != nil {
		return nil, err
	}
	metav1.AddToGroupVersion(scheme, schema.GroupVersion{Version: "v1"}) // a failure's Status
	config = rest.CopyConfig(config)
	gv := v1alpha1.GroupVersion()
	config.GroupVersion = &gv
	config.APIPath = "/apis"
	config.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	// A change is one small object, so compressing it would take longer than sending it.
	config.DisableCompression = true
	config.UserAgent = rest.DefaultKubernetesUserAgent()
	httpClient, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, fmt.Errorf("create a client for the Kubernetes API at %s: %w", config.Host, err)
	}
	restClient, err := rest.RESTClientForConfigAndClient(config, httpClient)
	if err != nil {
		return nil, fmt.Errorf("create a client for the Kubernetes API at %s: %w", config.Host, err)
	}
	return &client{rest: restClient, http: httpClient, codec: runtime.NewParameterCodec(scheme)}, nil
}

func (c *client) close() { c.http.CloseIdleConnections() }

func (c *client) list(ctx context.Context, namespace string, o metav1.ListOptions) (*v1alpha1.ServiceEndpointList, error) {
	list := &v1alpha1.ServiceEndpointList{}
	err := c.rest.Get().Namespace(namespace).Resource(v1alpha1.Resource).VersionedParams(&o, c.codec).Do(ctx).Into(list)
	return list, err
}

func (c *client) watch(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	o.Watch = true
	stream, err := c.rest.Get().Resource(v1alpha1.Resource).VersionedParams(&o, c.codec).Stream(ctx)
	if err != nil {
		return nil, err
	}
	return watch.NewStreamWatcher(newDecoder(stream), apierrors.NewClientErrorReporter(http.StatusInternalServerError, http.MethodGet, "ClientWatchDecoding")), nil
}

// apply writes the object with a forced server-side apply and returns it as stored.
func (c *client) apply(ctx context.Context, object *v1alpha1.ServiceEndpoint) (*v1alpha1.ServiceEndpoint, error) {
	body, err := json.Marshal(object)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	force := true
	result := &v1alpha1.ServiceEndpoint{}
	err = c.rest.Patch(types.ApplyPatchType).Namespace(object.Namespace).Resource(v1alpha1.Resource).Name(object.Name).
		VersionedParams(&metav1.PatchOptions{FieldManager: fieldManager, Force: &force}, c.codec).Body(body).Do(ctx).Into(result)
	return result, err
}

// update replaces the spec and the owner of an existing object, and returns the object as stored. It replaces the
// labels only if object has any.
//
// It also clears managedFields, a fifth of every event that the API server sends to every node. The API server
// tracks fields from an object's creation or from any apply, but not after a patch has set them to one empty entry.
func (c *client) update(ctx context.Context, object *v1alpha1.ServiceEndpoint) (*v1alpha1.ServiceEndpoint, error) {
	spec, specErr := json.Marshal(object.Spec)
	owners, ownersErr := json.Marshal(object.OwnerReferences)
	labels, labelsErr := json.Marshal(object.Labels)
	patch := []patchOperation{{"add", "/spec", spec}, {"add", "/metadata/managedFields", []byte("[{}]")}}
	if len(object.OwnerReferences) > 0 {
		patch = append(patch, patchOperation{"add", "/metadata/ownerReferences", owners})
	}
	if len(object.Labels) > 0 {
		patch = append(patch, patchOperation{"add", "/metadata/labels", labels})
	}
	body, err := json.Marshal(patch)
	if err := errors.Join(specErr, ownersErr, labelsErr, err); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	result := &v1alpha1.ServiceEndpoint{}
	err = c.rest.Patch(types.JSONPatchType).Namespace(object.Namespace).Resource(v1alpha1.Resource).Name(object.Name).
		Body(body).Do(ctx).Into(result)
	return result, err
}

// patchOperation is one operation of a JSON patch. The operation "add" also replaces an existing value.
type patchOperation struct {
	Op    string          `json:"op"`
	Path  string          `json:"path"`
	Value json.RawMessage `json:"value"`
}

// nodeUID returns the UID of the node that the registrar's token is bound to, which the admission policy checks. It
// is empty if the token is not bound to a node.
func (c *client) nodeUID(ctx context.Context) (types.UID, error) {
	c.own.mu.Lock()
	defer c.own.mu.Unlock()
	if c.own.asked {
		return c.own.uid, nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	response, err := c.rest.Post().AbsPath("/apis/authentication.k8s.io/v1/selfsubjectreviews").SetHeader("Content-Type", "application/json").
		Body([]byte(`{"kind":"SelfSubjectReview","apiVersion":"authentication.k8s.io/v1"}`)).Do(ctx).Raw()
	if err != nil {
		return "", err
	}
	var review authenticationv1.SelfSubjectReview
	if err := json.Unmarshal(response, &review); err != nil {
		return "", fmt.Errorf("read the registrar's identity at the Kubernetes API: %w", err)
	}
	if uid := review.Status.UserInfo.Extra["authentication.kubernetes.io/node-uid"]; len(uid) == 1 {
		c.own.uid = types.UID(uid[0])
	}
	c.own.asked = true
	return c.own.uid, nil
}

// forgetNode makes nodeUID ask the API server again.
func (c *client) forgetNode() {
	c.own.mu.Lock()
	defer c.own.mu.Unlock()
	c.own.asked, c.own.uid = false, ""
}

// delete deletes the object with this UID. A newer object with the same name is unaffected.
func (c *client) delete(ctx context.Context, key types.NamespacedName, uid types.UID) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return c.rest.Delete().Namespace(key.Namespace).Resource(v1alpha1.Resource).Name(key.Name).
		Body(&metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(uid))}).Do(ctx).Error()
}
