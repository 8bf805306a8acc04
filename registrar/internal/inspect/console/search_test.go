package console

import (
	"net/url"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
)

// The search finds what a user has at hand: a caller, a pod's name, address or hostname, or a URL from a log.
func TestSearch(t *testing.T) {
	t.Parallel()
	read := func(second int64) reading.Reading {
		r := readWeb(second, 0)
		r.Workloads[0].Address = "10.1.0.30"
		web := &r.Services[0]
		web.Addresses, web.Ports = []string{"10.96.0.7", "fd00::7"}, append(web.Ports, reading.Port{Number: 8080, Protocol: "h2", Pods: 1, Ready: 1})
		web.Pods = []reading.Pod{{Name: "shop/web-7d9f", Node: "node1", Address: "10.1.0.3", Ports: []reading.PodPort{{Number: 80, Target: 3000}}}}
		r.Services = append(r.Services, reading.Service{Key: "shop/db", Ports: []reading.Port{{Number: 5432, Protocol: "tcp", Pods: 1, Ready: 1}}})
		return r
	}
	const port, otherPort, pod, call = "shop/web 80→3000 http", "shop/web 8080 h2", "shop/web-7d9f shop/web node1 10.1.0.3", "shop/client shop/web:80 1.0/s"
	const clientPod = "shop/client-1 shop/client node1 10.1.0.30"
	s := newTestServer(read(100), read(110))
	for query, wants := range map[string][]string{
		"Client":            {call},
		"client-1":          {clientPod, call},
		"10.1.0.30":         {clientPod, call},
		"web-7d9f":          {port, otherPort, pod},
		"10.1.0.3":          {port, otherPort, pod},
		"10.1.0.3:3000":     {port, pod},
		"web:80":            {port, otherPort},
		"3000":              {port},
		"web.shop:80/cart":  {port},
		"http://[fd00::7]/": {port, otherPort},
		"nothing":           {"No service, port, caller or pod matches"},
		"https://me:secret@web.shop.svc.cluster.local.:80/a/b?c=d:e": {port},
		"dns:///web-7d9f.web.shop.svc.cluster.local:8080":            {otherPort, pod},
	} {
		text := checkText(t, s, "/?q="+url.QueryEscape(query), wants...)
		for _, row := range []string{port, otherPort, pod, call, clientPod, "shop/db"} {
			if strings.Contains(text, row) && !strings.Contains(strings.Join(wants, "\n"), row) {
				t.Errorf("%s also finds %q", query, row)
			}
		}
	}
}

// Any text can be searched for, and a port has only digits.
func FuzzParseSearch(f *testing.F) {
	for _, seed := range []string{"", "shop/web:80", "http://a@[::1]:80/x", "://", "spiffe://a/b", ".svc.", ":"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if s := parseSearch(text); strings.Trim(s.port, "0123456789") != "" || !s.matchesHost(s.host) {
			t.Errorf("%q is %+v", text, s)
		}
	})
}

// Different names never look alike, wherever they differ.
func TestDistinctNames(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("w", 30)
	for _, names := range [][]string{
		{long + "a" + long, long + "b" + long, long + "b" + long + "w"},
		{long + "a" + long + "1" + long, long + "a" + long + "2" + long, long + "b" + long + "1" + long, long + "b" + long + "2" + long},
	} {
		var texts []*svgText
		for _, name := range names {
			texts = append(texts, &svgText{Text: name})
		}
		fitDistinct(texts, nameWidth, nameSize)
		seen := map[string]bool{}
		for _, text := range texts {
			if seen[text.Text] || !fitsWidth(text.Text, nameWidth, nameSize) {
				t.Errorf("%q is repeated or too long among %q", text.Text, names)
			}
			seen[text.Text] = true
		}
	}
}
