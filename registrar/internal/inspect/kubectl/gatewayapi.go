package kubectl

import (
	"context"
	"encoding/json"
	"net/url"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const gatewayGroup = "gateway.networking.k8s.io"

// GatewayCRD is an installed CRD of Gateway API.
type GatewayCRD struct {
	// Release and Channel are empty if the CRD lacks Gateway API's annotations.
	Release, Channel string
	// Served holds the schema of each version that the API server serves.
	Served map[string]Schema
}

// Schema is the part of an OpenAPI schema that decides which fields the API server keeps.
type Schema struct {
	Properties   map[string]Schema `json:"properties"`
	Items        *Schema           `json:"items"`
	KeepsUnknown bool              `json:"x-kubernetes-preserve-unknown-fields"`
}

// Keeps reports whether the API server stores the field at a path of keys. The path omits the indexes of lists.
func (s Schema) Keeps(path []string) bool {
	if len(path) == 0 {
		return true
	}
	if s.Items != nil {
		return s.Items.Keeps(path)
	}
	if field, ok := s.Properties[path[0]]; ok {
		return field.Keeps(path[1:])
	}
	return s.KeepsUnknown
}

type listedCRD struct {
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     struct {
		Versions []struct {
			Name   string `json:"name"`
			Served bool   `json:"served"`
			Schema struct {
				Root Schema `json:"openAPIV3Schema"`
			} `json:"schema"`
		} `json:"versions"`
	} `json:"spec"`
}

// FindGatewayCRD returns the CRD of a resource such as "httproutes", or nil if it is not installed.
func (c *Cluster) FindGatewayCRD(ctx context.Context, resource string) (found *GatewayCRD, err error) {
	query := url.Values{"fieldSelector": {"metadata.name=" + resource + "." + gatewayGroup}}
	err = visitObjects(ctx, c, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", query, func(o *listedCRD) {
		annotations := o.Metadata.Annotations
		found = &GatewayCRD{Release: annotations[gatewayGroup+"/bundle-version"], Channel: annotations[gatewayGroup+"/channel"], Served: map[string]Schema{}}
		for _, v := range o.Spec.Versions {
			if v.Served {
				found.Served[v.Name] = v.Schema.Root
			}
		}
	})
	return found, err
}

// GatewayRoute is an HTTPRoute or a GRPCRoute of any version.
type GatewayRoute struct {
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     json.RawMessage   `json:"spec"`
}

// VisitGatewayRoutes calls visit for the routes of all namespaces.
func (c *Cluster) VisitGatewayRoutes(ctx context.Context, resource, version string, visit func(*GatewayRoute)) error {
	return visitObjects(ctx, c, "/apis/"+gatewayGroup+"/"+url.PathEscape(version)+"/"+resource, url.Values{}, visit)
}
