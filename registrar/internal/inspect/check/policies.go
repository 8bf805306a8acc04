package check

import (
	"fmt"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// PolicyFacts holds what the node knows about network policies, apart from the problems of single pods.
type PolicyFacts struct {
	// Forbidden names the installed kinds of policies that the registrar may not watch.
	Forbidden []string
	Blocks    []model.ServiceBlock
}

// checkPolicies only warns, because most network plugins never see a ClusterIP, and the mesh cannot tell which kind it runs on.
func checkPolicies(f NodeFacts) *Result {
	var findings []Finding
	if forbidden := f.Policies.Forbidden; len(forbidden) > 0 {
		findings = append(findings, Finding{
			Cause: "the mesh does not notice the policies in " + text.JoinNames(forbidden) + ", because the registrar may not watch them",
			Fix:   "apply the ClusterRole portolan-registrar of this version",
		})
	}
	for _, b := range f.Policies.Blocks {
		verb, effect, fix := "allows", "these calls are blocked unless another rule admits the Service's pods", "allow those pods, and limit the ipBlock to other addresses"
		if b.IsExcepted {
			verb, effect, fix = "excepts", "the exception no longer blocks these calls", "except the pods' range too"
		}
		findings = append(findings, Finding{
			Cause:  fmt.Sprintf("in namespace %s, the ipBlock %s in %s %s the ClusterIP of %s, but the mesh dials the Service's pods", b.Namespace, b.Range, b.Rule, verb, b.Service),
			Detail: "if the network applies policies before kube-proxy, as on AWS, " + effect, Fix: fix,
		})
	}
	return reportWarnings(findings...)
}
