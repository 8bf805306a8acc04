package reading

import (
	"cmp"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Names relates the names under which the metrics count a workload. Its own name is Workload.ReportedName, which also selects
// the keys of its Namespace. All names are namespace/name.
type Names struct {
	// byAccount holds the name of the only workload that has a ServiceAccount.
	byAccount map[string]string
	// users holds the sorted workloads of each ServiceAccount.
	users map[string][]string
	// byPort is the result of indexServers, and isRenamedTo has its names with their ports.
	byPort      map[traffic.Flow]string
	isRenamedTo map[traffic.Flow]bool
	// byService holds the sorted names of the workloads behind each service.
	byService map[string][]string
	// identities holds the sorted identities of each workload, as an access rule writes them.
	identities map[string][]string
}

// IndexNames returns the names of the workloads on all nodes.
func (m *Mesh) IndexNames() *Names {
	n := &Names{byAccount: map[string]string{}, byService: map[string][]string{}, identities: map[string][]string{}}
	users := map[string][]string{} // by ServiceAccount
	isComplete := true
	for _, node := range m.Nodes {
		isComplete = isComplete && !node.Time.IsZero()
		for _, w := range node.Workloads {
			if len(w.Names) == 0 {
				isComplete = false
				continue
			}
			account := w.Names[len(w.Names)-1]
			users[account] = traffic.AddNames(users[account], w.ReportedName)
			n.identities[w.ReportedName] = traffic.AddNames(n.identities[w.ReportedName], "ns/"+strings.Replace(account, "/", "/sa/", 1))
		}
	}
	byPod := m.IndexReportedNames()
	for _, s := range m.Services {
		n.byService[s.Key] = nil
		for _, pod := range s.Pods {
			n.byService[s.Key] = traffic.AddNames(n.byService[s.Key], byPod[pod.Name])
		}
	}
	for account, names := range users {
		_, isService := n.byService[account]
		// Pods that have terminated often had the default ServiceAccount too, and their calls still count under it.
		if isComplete && len(names) == 1 && !isService && !isDefault(account) && n.identities[account] == nil {
			n.byAccount[account] = names[0]
		}
	}
	n.users, n.isRenamedTo = users, map[traffic.Flow]bool{}
	if isComplete {
		n.byPort = m.indexServers()
	}
	for key, name := range n.byPort {
		n.isRenamedTo[traffic.Flow{Service: name, Port: key.Port}] = true
	}
	return n
}

// Rename replaces a ServiceAccount by the name of its only workload, and returns any other name unchanged. The metrics have
// the ServiceAccount if a node knows its peer only by the certificate. A nil Names replaces nothing.
func (n *Names) Rename(name string) string {
	if n == nil {
		return name
	}
	return cmp.Or(n.byAccount[name], name)
}

// ListWorkloads returns the names of the workloads behind a service. The result must not be modified.
func (n *Names) ListWorkloads(service string) []string { return slices.Clip(n.byService[service]) }

// FindOtherName returns the name of a service's only workload if that differs from the service's, or "".
func (n *Names) FindOtherName(service string) string {
	if names := n.byService[service]; len(names) == 1 && names[0] != service && !isDefault(names[0]) {
		return names[0]
	}
	return ""
}

// isDefault reports whether a name is that of the default ServiceAccount, which unrelated workloads share.
func isDefault(name string) bool { return strings.HasSuffix(name, "/"+model.DefaultAccount) }

// ListIdentities returns a workload's identities, as an access rule writes them. The result must not be modified.
func (n *Names) ListIdentities(workload string) []string { return slices.Clip(n.identities[workload]) }
