package handover

import "testing"

// Calls are listed under what they call, not under the cluster's name in Envoy's statistics.
func TestDescribeUse(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		"ejecting|shop|web|80":             "shop/web:80",
		"service|tcp|10_96_0_7_5432":       "10.96.0.7:5432",
		"service|http|[fd00__7]_80":        "[fd00::7]:80",
		"service|backend|shop/web_80|IPv4": "shop/web:80",
		"pods|tcp":                         "pod IPs",
		"pods|http":                        "pod IPs",
		"applications|http":                "this node's pods",
		"applications|tcp":                 "this node's pods",
		"web_shop_aether_internal":         "web.shop.aether.internal",
		"web_shop_9090":                    "web.shop:9090",
		"web_shop_9090_subset":             "web.shop:9090",
	} {
		if got := describeUse(name, 1).Called; got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
