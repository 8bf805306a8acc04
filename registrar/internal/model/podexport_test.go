package model

import (
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
)

// Only a written entry for the port or for "*" counts. The rule that Envoy gets agrees with what the commands report.
func TestLacksEntry(t *testing.T) {
	t.Parallel()
	type keys = map[string]string
	const alias = annotation.KeyAllowPrefix + "app"
	strict := keys{annotation.KeyStrict: "true"}
	for name, tt := range map[string]struct {
		pod, namespace keys
		lacks          bool
	}{
		"no rule":                        {nil, nil, true},
		"strict pod":                     {strict, nil, true},
		"strict namespace":               {nil, strict, true},
		"another port":                   {keys{annotation.KeyAllow: "81=anyone"}, strict, true},
		"dry run":                        {keys{annotation.KeyDryRun: "*=anyone"}, nil, true},
		"the port":                       {keys{annotation.KeyAllow: "80=mesh"}, strict, false},
		"the namespace's default":        {strict, keys{annotation.KeyAllow: "*=anyone"}, false},
		"an alias that strict narrows":   {strict, keys{alias: "*=anyone"}, false},
		"an alias for only another port": {strict, keys{alias: "81=anyone"}, true},
	} {
		resolved, err := annotation.ResolveAccess(annotation.AccessSource{
			Pod: tt.pod, Namespace: tt.namespace, Names: []string{"web"}, Aliases: []string{"app"}, Ports: []uint16{80},
		})
		if err != nil {
			t.Fatal(err)
		}
		lacks := PodExport{Port: 80, NeedsEntry: true}.LacksEntry(resolved.Rule)
		admits := RequireEntries(resolved.Rule).Allows(80, access.Caller{ID: "spiffe://b.example/ns/shop/sa/web"}, "a.example")
		if lacks != tt.lacks || admits == tt.lacks {
			t.Errorf("%s: %q lacks an entry: %t, and admits the peer: %t", name, resolved.Rule, lacks, admits)
		}
	}
}
