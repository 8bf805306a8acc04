package kubectl_test

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
)

// All pods are listed only if the API server cannot select an address, or there are many.
func TestFindAddressOwners(t *testing.T) {
	const script = `
list() { echo '{"items": [{"metadata": {"namespace": "'$1'", "name": "a"}, "status": {"podIPs": [{"ip": "10.0.0.'$2'"}, {"ip": "fd00::'$2'"}]}}]}'; }
case "$*" in
*/namespaces/shop/pods*) list shop 1 ;;
*/namespaces/*) echo '{}' ;;
*status.podIP%3D10.0.0.2\&*) echo -n ' one' >> "$0.log"; list ops 2 ;;
*status.podIP*) echo -n ' one' >> "$0.log"; echo '{}' ;;
*) echo -n ' all' >> "$0.log"; list ops 2 ;;
esac`
	many := "10.0.0.2"
	for i := range 32 {
		many += fmt.Sprint(" 10.0.1.", i)
	}
	for _, tt := range []struct{ namespace, addresses, owner, requests string }{
		{"shop", "10.0.0.1", "shop/a", ""},
		{"shop", "fd00::1", "shop/a", ""},
		{"shop", "10.0.0.2 10.0.0.1 192.0.2.1", "ops/a", " one one"},
		{"shop", "fd00::2", "ops/a", " all"},
		{"shop", many, "ops/a", " all"},
		{"empty", "10.0.0.2", "ops/a", " all"},
		{"", "10.0.0.2", "ops/a", " all"},
	} {
		var addresses []netip.Addr
		for text := range strings.FieldsSeq(tt.addresses) {
			addresses = append(addresses, netip.MustParseAddr(text))
		}
		c := newCluster(t, script)
		owners, err := c.FindAddressOwners(t.Context(), tt.namespace, addresses)
		if requests, _ := os.ReadFile(c.Program + ".log"); err != nil || owners[addresses[0]].Name != tt.owner || string(requests) != tt.requests {
			t.Errorf("%+v: got %v, %v, after the requests %q", tt, owners, err, requests)
		}
	}
}
