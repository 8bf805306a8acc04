package deploy_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

type annotations = map[string]string

// accessPolicy is an API server that enforces the policy for access rules.
type accessPolicy struct{ namespaces typedv1.NamespaceInterface }

// create creates a Namespace as a dry run.
func (p accessPolicy) create(t *testing.T, with annotations) error {
	t.Helper()
	_, err := p.namespaces.Create(t.Context(), &corev1.Namespace{Name: "new", Annotations: with},
		metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if err != nil && !strings.Contains(err.Error(), "portolan-access-rules") {
		t.Fatalf("%.200q: %v", with, err)
	}
	return err
}

// createInvalidNamespaces creates the Namespaces that testAccessPolicy needs from before the policy.
func createInvalidNamespaces(t *testing.T, server *apiservertest.Server) {
	t.Helper()
	namespaces := kubernetes.NewForConfigOrDie(server.Admin()).CoreV1().Namespaces()
	for name, with := range map[string]annotations{
		"invalid": {annotation.KeyAllow: "80=shop/a", annotation.KeyStrict: "yes", "inbound.aether.io/alow": "80=mesh"},
		"unknown": {"inbound.aether.io/mode": "on"},
	} {
		if _, err := namespaces.Create(t.Context(), &corev1.Namespace{Name: name, Annotations: with}, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

// The policy for Namespaces rejects the same annotations as the registrar, and never gets in the way of a Namespace
// that is already invalid.
func (m installation) testAccessPolicy(t *testing.T) {
	t.Parallel()
	client := kubernetes.NewForConfigOrDie(m.server.Admin()).CoreV1()
	p := accessPolicy{client.Namespaces()}
	wait.Until(t, "the policy is in force", func() bool { return p.create(t, annotations{annotation.KeyAllow: ""}) != nil })

	t.Run("same verdicts", p.testSameVerdicts)
	t.Run("messages", p.testMessages)
	t.Run("updates", p.testUpdates)
	t.Run("label", func(t *testing.T) { checkLabelPolicy(t, client) })
}

func (p accessPolicy) testSameVerdicts(t *testing.T) {
	var cases []annotations
	for _, value := range append(listRuleValues(), listRequestValues()...) {
		cases = append(cases, annotations{annotation.KeyAllow: value})
	}
	for _, key := range []string{
		annotation.KeyDryRun, annotation.KeyAllowPrefix + "db", annotation.KeyDryRunPrefix + "db-1", annotation.KeyAllowPrefix + "Db", annotation.KeyAllowPrefix + "a.b",
		"inbound.aether.io/alow", "Inbound.aether.io/allow", "deny.inbound.aether.io/db", "notinbound.aether.io/allow", "inbound.aether.io.example/allow",
	} {
		for _, value := range []string{"80=mesh", "80"} {
			cases = append(cases, annotations{key: value}, annotations{key: value, annotation.KeyAllow: "*=none"})
		}
	}
	for _, value := range []string{"true", " True\n", "FALSE", "", "yes", "true\f"} {
		cases = append(cases, annotations{annotation.KeyStrict: value}, annotations{annotation.KeyStrict: value, "inbound.aether.io/mode": "on"})
	}
	valid := 0
	for _, with := range append(cases, nil) {
		want := annotation.ParseNamespaceAccess(with).Errors
		if got := p.create(t, with); (got == nil) != (len(want) == 0) {
			t.Errorf("%.200q:\nthe policy says %v\nthe registrar says %v", with, got, want)
		}
		if len(want) == 0 {
			valid++
		}
	}
	if valid < len(cases)/5 || valid > len(cases)*4/5 {
		t.Errorf("%d of %d cases are valid, want a mix", valid, len(cases))
	}
	// The longest paths stay below the cost limit, so a mistake in the last entry is found.
	longest := "80=mesh;" + formatPaths(access.MaxRequestEntries-1, strings.Repeat("/a", access.MaxPathLength/2-2), strings.Repeat("ns/shop/sa/checkout ", 14))
	for last, isValid := range map[string]bool{"80 /z=mesh": true, "80 /z*=mesh": false, "81 /z=mesh": false, "80=none": false, "80 /z=me": false} {
		if err := p.create(t, annotations{annotation.KeyAllow: longest + last, annotation.KeyDryRun: longest}); (err == nil) != isValid {
			t.Errorf("the longest rule with %s: %v", last, err)
		}
	}
	// These rules exceed the cost limit.
	long := annotations{}
	for i := range 7 {
		long[fmt.Sprint(annotation.KeyAllowPrefix, "db", i)] = formatEntries(25, strings.Repeat("mesh ", access.MaxCallers))
	}
	if err := p.create(t, long); err != nil || len(annotation.ParseNamespaceAccess(long).Errors) > 0 {
		t.Errorf("long rules are rejected: %v", err)
	}
}

// formatEntries returns a rule with the same callers for n ports.
func formatEntries(n int, callers string) string {
	entries := make([]string, n)
	for i := range entries {
		entries[i] = fmt.Sprintf("%d=%s", i+1, callers)
	}
	return strings.Join(entries, ";")
}

// formatPaths returns n request entries for port 80, each with a semicolon.
func formatPaths(n int, prefix, callers string) string {
	var entries strings.Builder
	for i := range n {
		fmt.Fprintf(&entries, "80 %s/%d=%s;", prefix, i, callers)
	}
	return entries.String()
}

// listRequestValues returns values at the edges of the grammar of request entries.
func listRequestValues() []string {
	values := []string{
		"80 /a=mesh", "*=mesh; 80 /a=mesh", "*=mesh; * /a=mesh", "80=mesh; 81 /a=mesh", "80=mesh\n80 /a=none\n80 GET\n/a=none", "15001 /a=mesh; 15001=mesh",
		formatPaths(access.MaxRequestEntries, "", "mesh") + "80=mesh", formatPaths(access.MaxRequestEntries+1, "", "mesh") + "80=mesh",
		formatPaths(access.MaxRequestEntries, "", "mesh") + "80=mesh;" + formatEntries(access.MaxEntries-1, "mesh"),
	}
	requests := strings.Split("/|GET /|/a|/a/|/A/b|/A/b/|get /a/b|POST\t/a/b|/get|GET /get|//|/a//|/a//b|/*|/*/*/|/a*|/**|/.|/../a|/.../a|/.a|/a.|/~:@_-|"+
		"/a?b|/a%20|/\u00e4|/a,b|a|GET|GET a|GET POST /a|/a GET|/a /b|G3T /a|M-SEARCH /a|GET/a|\f/a|/a\f", "|")
	for _, extra := range []string{"", "a"} {
		requests = append(requests, "/"+strings.Repeat("a", access.MaxPathLength-1)+extra, strings.Repeat("A", access.MaxMethodLength)+extra+" /a")
	}
	for _, r := range requests {
		values = append(values, "80=mesh; 80 /a/b=none; 80 GET /a/b=none; 80 /get=none; 80 "+r+" =mesh")
	}
	return values
}

// listRuleValues returns values at the edges of the grammar, and random edits of valid rules.
func listRuleValues() []string {
	values := []string{
		"", " ", ";", "80=mesh;", "80", "=mesh", "80=", "80= ", "80==mesh", "80=mesh 81=mesh", "80=mesh;80=none", "*=mesh; * =none", "\f80=mesh", "80=mesh\u00a0",
		"80=mesh;;", "80=mesh; \n", "80=mesh\n81=none\n", "80\n=mesh", "80=mesh\n81\n=mesh", "80=\n81=mesh", "80=mesh\n80=none", "80=,", "80,=mesh", "80=,mesh,",
		"80=mesh,\r\n ns/a/sa/b\r\n\r\n*=none;", "80=mesh\nmesh 81=mesh", formatEntries(access.MaxEntries, "mesh") + ";",
		strings.ReplaceAll(formatEntries(access.MaxEntries+1, "mesh"), ";", "\n"),
		formatEntries(access.MaxEntries, "mesh"), formatEntries(access.MaxEntries+1, "mesh"),
		"80=" + strings.Repeat("ns/a/sa/b ", access.MaxCallers), "80=" + strings.Repeat("ns/a/sa/b ", access.MaxCallers+1),
		"80=mesh" + strings.Repeat(" ", access.MaxLength-7), "80=mesh" + strings.Repeat(" ", access.MaxLength-6),
	}
	for port := range strings.FieldsSeq("* ** 0 1 080 +80 65535 65536 100000 15001 15002 15003 15008 15009 15053 http 80-90 80,81") {
		values = append(values, port+"=mesh")
	}
	callers := strings.Split("anyone|NONE|Mesh|me\u017fh|anyone mesh|mesh None|mesh mesh|*|mesh,none|shop/a|ns/a/sa/*|ns/*/sa/*|ns/a/sa/b*|ns/a/sa/b.c|ns/a.b/sa/c|ns/A/sa/b|ns/a/sa/-b|ns/a/sa/|"+
		"spiffe://b/*|spiffe://b|spiffe://b/|spiffe:///a|spiffe://B/a|spiffe://./A_.-|spiffe://b/./a|spiffe://b/a/..|spiffe://b/...|spiffe://b/*/a|spiffe://b//a|"+
		"10.0.0.1|10.0.0.0/8|10.0.0.1/8|10.0.0.0/33|10.0.0.0/08|010.0.0.0/8|0.0.0.0/0|::/0|FD00::/8|fd00::1/8|fe80::1%eth0|::ffff:10.0.0.1|::ffff:10.0.0.0/104|64:ff9b::10.0.0.1", "|")
	for _, extra := range []string{"", "a"} {
		callers = append(callers, "ns/"+strings.Repeat("a", 63)+extra+"/sa/b", "ns/a/sa/"+strings.Repeat("a", 253)+extra, "spiffe://b/"+strings.Repeat("a", 575)+extra)
	}
	for _, c := range callers {
		values = append(values, "80="+c)
	}
	random, count := rand.New(rand.NewPCG(1, 2)), 5000
	if testing.Short() {
		count = 300
	}
	alphabet := []rune(" \t\n;=*/.:-_,018aA\u017f")
	for range count {
		value := []rune("80=mesh 10.8.0.0/16; 81 = ns/shop/sa/a ns/ops/sa/*;\n8=spiffe://b.example/ns/a/* fd00::/8,::1\n80 PUT /a/*/.b=none; 8 /a=mesh\n*=none;")
		for range 1 + random.IntN(2) {
			at, inserted := random.IntN(len(value)), random.IntN(len(alphabet))
			value = slices.Replace(value, at, at+random.IntN(2), alphabet[inserted:inserted+random.IntN(2)]...)
		}
		values = append(values, string(value))
	}
	return values
}

// A rejection names the key, the mistake and the fix.
func (p accessPolicy) testMessages(t *testing.T) {
	for _, tt := range []struct{ key, value, want string }{
		{annotation.KeyAllow, "80=mesh; 9090=ns/a/sa/b shop/a", `"shop/a": not a caller; write ns/<namespace>/sa/<name or *>`},
		{annotation.KeyAllow, "", `"": not a valid entry; write it like`},
		{annotation.KeyAllow, "80=mesh; 81=none\nmesh", `"81=none\nmesh": not a valid entry`},
		{annotation.KeyAllowPrefix + "db", "80=mesh; 80=none", `"80": listed twice; put`},
		{annotation.KeyDryRun, formatEntries(access.MaxEntries+1, "mesh"), "longer than 32768 bytes, 65 entries without a path or 64 entries with one; admit"},
		// A loop over each of these entries would take longer than the API server's timeout.
		{annotation.KeyAllow, strings.Repeat("1=a;", access.MaxLength/4), "longer than 32768 bytes, 65 entries"},
		{annotation.KeyAllow, strings.Repeat("1=a\n", access.MaxLength/4), "longer than 32768 bytes, 65 entries"},
		{annotation.KeyAllow, "80=mesh; 80 /admin*=none", `"80 /admin*": not a port, method and path; write it like`},
		{annotation.KeyAllow, "80=mesh; 80 /Admin=none; 80 /admin/=mesh", `"80 /Admin": listed twice; put`},
		{annotation.KeyAllow, "80 /admin=none", `"80": has only entries with a path; add`},
		{annotation.KeyStrict, "yes", `"yes": neither "true" nor "false"; write`},
		{"inbound.aether.io/alow", "80=mesh", "unknown key; remove it"},
		{annotation.KeyAllowPrefix + "db_v2", "80=mesh", "unknown key; write the name in lowercase, with a hyphen"},
		{annotation.KeyDryRunPrefix + "db_master", "80=mesh", `unknown key; write the name in lowercase, with a hyphen for each "." or "_"; the key for a component is like component.dry-run.aether.io/`},
		{annotation.KeyComponentAllowPrefix + "db", "80=mesh", "unknown key; write the name that `kubectl portolan access` lists"},
		{annotation.KeyComponentAllowPrefix + "db_a_b", "80=mesh", "unknown key; write the name that"},
		{annotation.KeyComponentAllowPrefix + "db_master", "80=mesh; 80=none", `"80": listed twice; put`},
		{annotation.KeyComponentDryRunPrefix + "db_master", "80=shop/a", `"shop/a": not a caller`},
	} {
		err := p.create(t, annotations{tt.key: tt.value, annotation.KeyAllowPrefix + "web": "*=mesh"})
		if !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), tt.key+": "+tt.want) {
			t.Errorf("%s=%.200q: got %v, want %q", tt.key, tt.value, err, tt.want)
		}
	}
}

func (p accessPolicy) testUpdates(t *testing.T) {
	for _, tt := range []struct {
		namespace string
		set       annotations
		allowed   bool
	}{
		{"invalid", annotations{"owner": "shop"}, true},
		{"invalid", annotations{annotation.KeyAllowPrefix + "db": "80=mesh"}, true},
		{"invalid", annotations{annotation.KeyComponentAllowPrefix + "db_master": "80=mesh"}, true},
		{"invalid", annotations{annotation.KeyAllow: "80=shop/b"}, false},
		{"invalid", annotations{"inbound.aether.io/strikt": "true"}, false},
		{"invalid", annotations{annotation.KeyStrict: "true"}, true},
		{"unknown", annotations{annotation.KeyStrict: "false"}, true},
		{"unknown", annotations{annotation.KeyStrict: "true"}, false},
	} {
		ns, err := p.namespaces.Get(t.Context(), tt.namespace, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		maps.Copy(ns.Annotations, tt.set)
		if _, err := p.namespaces.Update(t.Context(), ns, metav1.UpdateOptions{}); (err == nil) != tt.allowed {
			t.Errorf("%s with %v: got %v, want allowed=%t", tt.namespace, tt.set, err, tt.allowed)
		}
	}
	if err := p.namespaces.Delete(t.Context(), "invalid", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	// No controller runs, so the test finalizes the Namespace.
	ns, err := p.namespaces.Get(t.Context(), "invalid", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	ns.Spec.Finalizers = nil
	if _, err := p.namespaces.Finalize(t.Context(), ns, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := p.namespaces.Get(t.Context(), "invalid", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("the Namespace is not deleted: %v", err)
	}
}

// checkLabelPolicy checks that the label cannot be removed while a rule depends on identities, and that "false" gets a warning.
func checkLabelPolicy(t *testing.T, client typedv1.CoreV1Interface) {
	t.Helper()
	labeled := &corev1.Namespace{Name: "labeled", Labels: annotations{annotation.KeyServices: "true"}}
	if _, err := client.Namespaces().Create(t.Context(), labeled, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		label, annotations string
		rejected, warned   bool
	}{
		{`null`, `"allow.inbound.aether.io/db": "80=ns/a/sa/b"`, true, false},
		{`null`, `"allow.inbound.aether.io/db": "80=anyone; 80 /admin=none"`, true, false},
		{`null`, `"component.allow.aether.io/db_master": "80=ns/a/sa/b"`, true, false},
		{`"false"`, `"inbound.aether.io/allow": "*=Mesh"`, false, true},
		{`null`, `"inbound.aether.io/strict": "true"`, true, false},
		{`null, "inbound.aether.io/strict": "true"`, ``, true, false},
		{`"true"`, `"inbound.aether.io/strict": "true"`, false, false},
		{`null`, `"inbound.aether.io/allow": "80=anyone; *=none", "inbound.aether.io/dry-run": "*=mesh", "inbound.aether.io/strict": "false"`, false, false},
		{`null`, ``, false, false},
	} {
		patch := fmt.Appendf(nil, `{"metadata": {"labels": {"aether.io/services": %s}, "annotations": {%s}}}`, tt.label, tt.annotations)
		wait.Until(t, fmt.Sprintf("the policy decides %+v", tt), func() bool {
			result := client.RESTClient().Patch(types.MergePatchType).Resource("namespaces").Name(labeled.Name).Param("dryRun", metav1.DryRunAll).Body(patch).Do(t.Context())
			err := result.Error()
			return (err != nil) == tt.rejected && (err == nil || strings.Contains(err.Error(), "remove the access rules first")) &&
				strings.Contains(fmt.Sprint(result.Warnings()), "restore the label") == tt.warned
		})
	}
}
