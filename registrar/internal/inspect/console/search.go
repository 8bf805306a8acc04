package console

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
)

// searchText is what a user has typed or pasted, in lowercase. port is empty unless the text has one.
type searchText struct {
	host, port string
	// A whole address matches no longer address, and a URL's port no longer port.
	isAddress, isURL bool
}

// parseSearch reduces a URL to its host and port, and a Service's hostname to the part that every cluster has.
func parseSearch(text string) (s searchText) {
	text = strings.ToLower(strings.Trim(text, " \t\"'<>"))
	scheme, rest, hasScheme := strings.Cut(text, "://")
	if hasScheme && scheme != "spiffe" { // a caller in another mesh has its ID as its name
		text, s.isURL = strings.TrimLeft(rest, "/"), true
	}
	// A namespace, as in shop/web, has neither a dot nor a colon.
	if end := strings.IndexAny(text, "/?#"); end >= 0 && (s.isURL || !hasScheme && strings.ContainsAny(text[:end], ".:")) {
		text, s.isURL = text[:end], true
	}
	if _, host, ok := strings.CutLast(text, "@"); ok && s.isURL {
		text = host
	}
	s.host = text
	if host, port, err := net.SplitHostPort(text); err == nil && strings.Trim(port, "0123456789") == "" {
		s.host, s.port = host, port
	}
	if address, err := netip.ParseAddr(strings.Trim(s.host, "[]")); err == nil {
		s.host, s.isAddress = address.String(), true
	}
	if name, _, ok := strings.Cut(s.host, ".svc."); ok {
		s.host = name + ".svc"
	}
	s.host = strings.TrimSuffix(s.host, ".")
	return s
}

// String returns the host with its port.
func (s searchText) String() string { return strings.TrimSuffix(s.host+":"+s.port, ":") }

func (s searchText) matchesHost(host string) bool {
	switch host = strings.ToLower(host); {
	case s.isAddress:
		return host == s.host
	case s.port != "" && !s.isURL:
		return strings.HasSuffix(host, s.host) || strings.Contains(host, s.host+".")
	}
	return strings.Contains(host, s.host)
}

// matchesPort accepts either number of a port.
func (s searchText) matchesPort(p *portView) bool {
	return slices.ContainsFunc(strings.Split(p.Numbers, "→"), func(number string) bool {
		return number == s.port || strings.HasPrefix(number, s.port) && (!s.isURL || s.port == "")
	})
}

// searchResult holds what matches a search.
type searchResult struct {
	ports []*portView
	pods  []foundPod
	// calls start at a matching caller, or at the workload of a matching pod.
	calls []*edge
}

// foundPod is a pod with the key of the service whose page shows it. Page is empty if there is none.
type foundPod struct{ Name, Node, Address, Workload, Page string }

// search returns what matches in a namespace, or in all namespaces if that is empty. An empty text matches all ports.
func (v *view) search(namespace string, text searchText) (out searchResult) {
	isSelected := func(key string) bool { return namespace == "" || extractNamespace(key) == namespace }
	pages := map[string]bool{}
	if text.host != "" {
		out.pods = slices.DeleteFunc(v.searchPods(text, pages), func(p foundPod) bool { return !isSelected(p.Name) })
	}
	for _, s := range v.sortedServices {
		if !isSelected(s.Key) {
			continue
		}
		isMatch := pages[s.Key] || slices.ContainsFunc(slices.Concat([]string{s.Key, cmp.Or(s.workload, s.Key)}, s.Names, s.Addresses), text.matchesHost)
		for _, p := range s.Ports {
			if isMatch && text.matchesPort(p) || text.port == "" && strings.Contains(p.Numbers, text.host) {
				out.ports = append(out.ports, p)
			}
		}
		if isMatch && text.host != "" && text.port == "" && !text.isURL {
			out.calls = append(out.calls, s.Calls...)
		}
	}
	slices.SortStableFunc(out.calls, compareUrgency)
	return out
}

// searchPods returns the pods whose name, address or hostname matches, and adds the services that show them to pages.
func (v *view) searchPods(text searchText, pages map[string]bool) (out []foundPod) {
	isListed := map[string]bool{}
	add := func(pod foundPod, hostname string) {
		// The name of a pod usually contains that of its workload, which would list all of the workload's pods.
		isNamed := text.matchesHost(pod.Name) && !text.matchesHost(pod.Workload)
		if !isNamed && hostname != text.host && hostname != text.host+".svc" && (!text.isAddress || !text.matchesHost(pod.Address)) {
			return
		}
		pages[pod.Page] = true
		if !isListed[pod.Name] {
			isListed[pod.Name], out = true, append(out, pod)
		}
	}
	for _, s := range v.sortedServices {
		for _, pod := range s.Pods {
			_, name, _ := strings.Cut(pod.Name, "/")
			add(foundPod{pod.Name, pod.Node, pod.Address, cmp.Or(s.workload, s.Key), s.Key}, explain.FormatKubeName(s.Key, name))
		}
	}
	for _, node := range v.nodes {
		for _, w := range node.Workloads {
			pod := foundPod{Name: w.Pod, Node: node.Node, Address: w.Address}
			for _, name := range append([]string{w.ReportedName}, w.Names...) {
				if pod.Workload = cmp.Or(pod.Workload, name); pod.Page == "" && v.services[v.findPage(name)] != nil {
					pod.Page = v.findPage(name)
				}
			}
			add(pod, "")
		}
	}
	slices.SortFunc(out, func(a, b foundPod) int { return cmp.Compare(a.Name, b.Name) })
	return out
}
