package kubectlplugin

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// A headless Service gets a warning if none of its EndpointSlices has an endpoint. If they cannot be listed, the check
// says so and names no Service.
func TestCheckHeadlessSelectors(t *testing.T) {
	const script = `
case "$*" in
*"endpointslices?labelSelector=service.kubernetes.io%%2Fheadless"*) %s ;;
*"get --raw"*) echo '{}' ;;
*"get nodes"*) echo node1 ;;
*"get pods"*) echo node1 registrar-a ;;
*) cat << 'END'
%s
END
esac`
	const list = `echo '{"items": [
		{"metadata": {"namespace": "shop", "labels": {"kubernetes.io/service-name": "db"}}},
		{"metadata": {"namespace": "shop", "labels": {"kubernetes.io/service-name": "db"}}, "endpoints": [{"addresses": ["10.1.0.7"]}]},
		{"metadata": {"namespace": "shop", "labels": {"kubernetes.io/service-name": "peers"}}},
		{"metadata": {"namespace": "other", "labels": {"kubernetes.io/service-name": "peers"}}, "endpoints": [{"addresses": ["10.1.0.8"]}]}]}'`
	response, err := json.Marshal(check.NodeFacts{Status: status.Document{KubeServices: []status.KubeService{
		{Service: "shop/db", HeadlessSelector: "app=db"}, {Service: "shop/manual"}, {Service: "shop/peers", HeadlessSelector: "app=pears"},
	}}}.Check())
	if err != nil {
		t.Fatal(err)
	}
	for command, want := range map[string]string{
		list:                         "shop/peers: its selector app=pears matches no running pod",
		"echo Forbidden >&2; exit 1": "not checked for the selectors of headless Services",
	} {
		code, out, errText := withKubectl(t, fmt.Sprintf(script, command, response), "check")
		text := strings.Join(strings.Fields(out), " ")
		if code != 0 || !strings.Contains(text, "Kubernetes Services warning: "+want) || strings.Count(text, "Kubernetes Services warning") != 1 {
			t.Errorf("want one warning %q, got exit status %d:\n%s%s", want, code, out, errText)
		}
	}
}
