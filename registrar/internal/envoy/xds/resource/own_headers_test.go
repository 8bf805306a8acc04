package resource_test

import (
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/early_header_mutation/header_mutation/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

const ownPrefix = "x-portolan-"

// Every header that the mesh invents has the prefix, and every chain that forwards a caller's requests first removes that prefix.
func TestOwnHeadersAreRemoved(t *testing.T) {
	t.Parallel()
	standard := []string{"connection", "x-forwarded-for", "grpc-status", "retry-after", "set-cookie", "x-version"} // an example route sets x-version
	exempt := []string{"in_unknown", "mirror"}                                                                     // one forwards nothing, and only Envoy calls the other
	for _, shape := range resourcetest.BuildShapes(t) {
		for _, r := range shape.Resources {
			eachMessage(t, r, func(m proto.Message) {
				switch m := m.(type) {
				case *corev3.HeaderValue:
					if !strings.HasPrefix(m.GetKey(), ownPrefix) && !slices.Contains(standard, m.GetKey()) {
						t.Errorf("%s: the header %s lacks the prefix %s, so a caller can forge it", shape.Name, m.GetKey(), ownPrefix)
					}
				case *hcmv3.HttpConnectionManager:
					if !slices.Contains(exempt, m.GetStatPrefix()) && findRemovedPrefix(m) != ownPrefix {
						t.Errorf("%s: %s keeps a caller's headers with the prefix %s", shape.Name, m.GetStatPrefix(), ownPrefix)
					}
				}
			})
		}
	}
}

// findRemovedPrefix returns the prefix of the headers that the first change to a request removes.
func findRemovedPrefix(hcm *hcmv3.HttpConnectionManager) string {
	extensions, first := hcm.GetEarlyHeaderMutationExtensions(), new(headermutationv3.HeaderMutation)
	if len(extensions) == 0 || extensions[0].GetTypedConfig().UnmarshalTo(first) != nil {
		return ""
	}
	return first.GetMutations()[0].GetRemoveOnMatch().GetKeyMatcher().GetPrefix()
}
