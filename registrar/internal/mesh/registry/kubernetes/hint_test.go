package kubernetes

import (
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Health includes the refusal's text and the fix for that cause only. Missing permissions, an admission policy and
// an invalid token are different causes.
func TestHealthHints(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "policy.yaml")
	const rights, policy, token = "bind the registrar's ServiceAccount to its ClusterRole",
		"run the registrar as a pod of the node that --node-name names, and install it and the policy from one version",
		"does not accept the registrar's token"
	reports := func(n *node, refusal, hint string) {
		t.Helper()
		ep := newEndpoint(n.name, refusal[:2], 1) // a different one each time
		ep.PodUID = "4c0b6ad5-0000-4000-8000-000000000001"
		must(t, n.Publish(t.Context(), ep))
		var text string
		wait.Until(t, "Health reports "+refusal, func() bool {
			n.retryNow()
			if err := n.Health(); err != nil {
				text = err.Error()
			}
			return strings.Contains(text, refusal)
		})
		for _, one := range []string{rights, policy, token} {
			if strings.Contains(text, one) != (one == hint) {
				t.Errorf("%s: Health is %q", refusal, text)
			}
		}
	}
	account := func(node string) *rest.Config {
		return c.server.PodAccount(t, "portolan-system", "portolan-registrar", node)
	}
	reports(newNode(t, "n1", account("n1")), `resource "serviceendpoints" in API group`, rights)
	c.installManifest(t, "rbac/endpoints.yaml")
	awaitPolicy(t, c.newAccount(t, "registrar of n1", account("n1")))
	reports(newNode(t, "n1", account("n2")), "only the registrar of that node may write it, not one of node n2", policy)

	unknown := rest.CopyConfig(account("n1"))
	unknown.BearerToken = "unknown"
	reports(newNode(t, "n1", unknown), "Unauthorized", token)

	deny := admissionv1.Deny
	scope := admissionv1.AllScopes
	_, err := c.admin.AdmissionregistrationV1().ValidatingAdmissionPolicies().Create(t.Context(), &admissionv1.ValidatingAdmissionPolicy{
		Name: "freeze",
		Spec: admissionv1.ValidatingAdmissionPolicySpec{
			MatchConstraints: &admissionv1.MatchResources{ResourceRules: []admissionv1.NamedRuleWithOperations{{
				Operations: []admissionv1.OperationType{admissionv1.Create},
				APIGroups:  []string{"*"}, APIVersions: []string{"*"}, Resources: []string{"serviceendpoints"}, Scope: &scope,
			}}},
			Validations: []admissionv1.Validation{{Expression: "false", Message: "frozen until Monday", Reason: new(metav1.StatusReasonForbidden)}},
		},
	}, metav1.CreateOptions{})
	must(t, err)
	_, err = c.admin.AdmissionregistrationV1().ValidatingAdmissionPolicyBindings().Create(t.Context(), &admissionv1.ValidatingAdmissionPolicyBinding{
		Name: "freeze",
		Spec: admissionv1.ValidatingAdmissionPolicyBindingSpec{PolicyName: "freeze", ValidationActions: []admissionv1.ValidationAction{deny}},
	}, metav1.CreateOptions{})
	must(t, err)
	probe := c.newAccount(t, "registrar of n1", account("n1"))
	wait.Until(t, "the other policy works", func() bool {
		object := ownedObject(t, "n1", "probe")
		_, err := probe.apply(t.Context(), object)
		if err == nil {
			must(t, c.objects.delete(t.Context(), objectKey("probe"), c.listObjects(t)[objectKey("probe").Name].UID))
		}
		return err != nil && strings.Contains(err.Error(), "frozen until Monday")
	})
	reports(newNode(t, "n1", account("n1")), "frozen until Monday", "")
}
