package resource

import (
	"net/netip"
	"regexp"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The longest list of replicas fits in an SNI, and a pod finds itself at any position, but only as a whole label.
func TestReplicasServerName(t *testing.T) {
	t.Parallel()
	own := model.NameReplicas("shop/web-0")
	expression := regexp.MustCompile("^" + buildReplicasRegex(Pod{Name: "shop/web-1"}) + "$")
	others := slices.Repeat([]string{model.NameReplicas("shop/db-0")}, model.MaxAffinityWorkloads-1)
	for i := range model.MaxAffinityWorkloads {
		replicas := slices.Insert(slices.Clone(others), i, own)
		name := formatServerName(port.ClassHTTP, KubeEndpoint{Target: netip.MustParseAddrPort("10.96.0.1:65535"), replicas: replicas})
		if len(name) > maxSNI || !expression.MatchString(formatReplicas(replicas)) {
			t.Errorf("%s is too long, or does not match %s", name, expression)
		}
	}
	for _, replicas := range [][]string{nil, others, {own + "0"}, {"0" + own}} {
		if expression.MatchString(formatReplicas(replicas)) {
			t.Errorf("%v matches %s", replicas, expression)
		}
	}
}
