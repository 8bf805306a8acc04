package source

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientgo "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/portolan-mesh/portolan/api/annotation"
	kubewatch "github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
)

// NewNamespaceInformer returns an informer for a process that does not watch pods. For each change of a namespace, it tells
// set whether the namespace has the label annotation.KeyServices, and its value of annotation.KeyHTTPPorts.
func NewNamespaceInformer(client clientgo.Interface, set func(name string, labeled bool, httpPorts string)) cache.Controller {
	apply := func(object any, deleted bool) {
		if last, ok := object.(cache.DeletedFinalStateUnknown); ok {
			object = last.Obj
		}
		if n, ok := object.(*corev1.Namespace); ok {
			value, _ := annotation.ParseServices(n.Labels[annotation.KeyServices]) // like a registrar, ignore an invalid value
			set(n.Name, value == annotation.Joined && !deleted, n.Annotations[annotation.KeyHTTPPorts])
		}
	}
	_, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: kubewatch.Resource(client.CoreV1().RESTClient(), "namespaces", metav1.NamespaceAll),
		ObjectType:    &corev1.Namespace{},
		Handler: cache.ResourceEventHandlerFuncs{
			AddFunc:    func(object any) { apply(object, false) },
			UpdateFunc: func(_, object any) { apply(object, false) },
			DeleteFunc: func(object any) { apply(object, true) },
		},
	})
	return informer
}
