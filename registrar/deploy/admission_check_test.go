package deploy_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
)

// check names each policy and binding of the chart that an installation lacks, even if the installation has failed before its
// roles, or the user may not list them.
func TestCheckFindsMissingPolicies(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t)
	u := connectHelmUser(t, server, "")
	runCheck := func(flags string) string {
		results := check.ClusterFacts{API: connectPlugin(t, server, namespace, flags)}.Check(t.Context())
		if i := slices.IndexFunc(results, func(r check.Result) bool { return r.Name == "admission" }); i >= 0 {
			return fmt.Sprint(results[i].Problems, results[i].Warnings, results[i].Found)
		}
		return ""
	}
	u.run(t, `helm -n portolan-system install portolan "$CHART" --create-namespace --set federation.enabled=true
		kubectl create clusterrole reader --verb=list --resource=validatingadmissionpolicies,validatingadmissionpolicybindings
		kubectl create clusterrolebinding reader --clusterrole=reader --user=reader`)
	if got := runCheck(""); strings.Contains(got, "missing") {
		t.Errorf("a complete installation: %s", got)
	}
	if got := runCheck("--as=nobody"); !strings.Contains(got, "not tested") {
		t.Errorf("without permissions: %s", got)
	}
	wantMissing := func(flags, kind, names string) {
		t.Helper()
		got := runCheck(flags)
		for name := range strings.FieldsSeq(names) {
			if _, name, _ = strings.Cut(name, "/"); !strings.Contains(got, kind+" "+name+" is missing") {
				t.Errorf("%s: check does not report %s %s: %s", flags, kind, name, got)
			}
		}
	}
	deleted := u.run(t, "kubectl delete -o name validatingadmissionpolicybinding portolan-services-label-removed portolan-federationpeers")
	wantMissing("", "the policy binding", deleted)
	wantMissing("--as=reader", "the policy binding", deleted)
	wantMissing("", "the policy binding", u.run(t, "kubectl delete -o name validatingadmissionpolicybinding --all"))
	deleted = u.run(t, "kubectl delete -o name validatingadmissionpolicy --field-selector metadata.name!=portolan-old-pods")
	wantMissing("", "the policy", deleted)
	u.run(t, "kubectl delete clusterrole portolan-controller")
	wantMissing("", "the policy", deleted)
}
