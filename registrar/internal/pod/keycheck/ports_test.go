package keycheck

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A Namespace's key for a Service's port gets the corrected command, unless one of its pods declares that port. Pods are listed
// only for such a key.
func TestReviewPorts(t *testing.T) {
	t.Parallel()
	listForwards := func([]netip.Addr) []model.Forward {
		return []model.Forward{{Number: 80, Service: "payments", Target: 8080}}
	}
	payments := model.Workload{Namespace: "shop", Name: "pod"}
	starting := model.Workload{Namespace: "shop", Name: "other", Account: "front", OptIn: annotation.Joined, ContainerPorts: []uint16{80}}
	const command = "kubectl annotate --overwrite namespace shop "
	for name, tt := range map[string]struct {
		key, value string
		// pods is nil if they must not be listed.
		pods []model.Workload
		want string
	}{
		"target port":     {serviceKey, "8080=mesh", nil, ""},
		"rule":            {serviceKey, "80=mesh", []model.Workload{payments, starting}, command + serviceKey + "=8080=mesh"},
		"limit":           {annotation.KeyRateLimitPrefix + "payments", "80=5", []model.Workload{payments}, "/payments=8080=5"},
		"default":         {annotation.KeyAllow, "80=mesh", []model.Workload{payments}, command + annotation.KeyAllow + "=8080=mesh"},
		"for another pod": {annotation.KeyAllow, "80=mesh", []model.Workload{payments, starting}, ""},
	} {
		n := namespace{name: "shop", records: []model.Endpoint{newRecord("a", "pod", "payments")}, listForwards: listForwards}
		n.keys.Access = map[string]string{tt.key: tt.value}
		found, err := n.reviewPorts(func() (pods []model.Workload, err error) {
			if tt.pods == nil {
				return nil, errors.New("the pods were listed")
			}
			for _, w := range tt.pods {
				w.NamespaceAccess = n.keys.Access
				pods = append(pods, w)
			}
			return pods, nil
		})
		if err != nil || len(found) != min(len(tt.want), 1) || len(found) > 0 && (!strings.HasSuffix(found[0].Fix, tt.want) || isUnused(found[0])) {
			t.Errorf("%s: got %v (%v), want %q", name, found, err, tt.want)
		}
	}
}
