package status

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// Each namespace gets one command, which keeps the annotation's entries and skips the ports on which a node saw another protocol.
func TestPlanMarkings(t *testing.T) {
	t.Parallel()
	const shop, key = "kubectl annotate namespace shop ", annotation.KeyHTTPPorts + "="
	shared := []string{"db:80", "db-client:8080"}
	for _, tt := range []struct {
		name  string
		ports []UnmarkedPort
		want  []string
	}{
		{"namespaces", []UnmarkedPort{
			{Service: "shop/web", Port: 80, HTTP1: 1}, {Service: "ops/web", Port: 80, HTTP2: 1}, {Service: "shop/api", Port: 9090, HTTP2: 1}, {Service: "shop/web", Port: 80, HTTP2: 1},
		}, []string{"kubectl annotate namespace ops " + key + "web:80", shop + key + "api:9090,web:80"}},
		{"another protocol on one node", []UnmarkedPort{{Service: "shop/web", Port: 80, HTTP1: 9}, {Service: "shop/web", Port: 80, Other: 1}}, nil},
		{"existing entries", []UnmarkedPort{
			{Service: "shop/web", Port: 80, HTTP1: 1, Annotation: new("cart, *:ui,,web:99999")}, {Service: "shop/api", Port: 80, HTTP1: 1, Annotation: new("cart,web:80")},
		}, []string{shop + "--overwrite " + key + "'cart,*:ui,web:99999,web:80,api:80'"}},
		{"an empty annotation", []UnmarkedPort{{Service: "shop/web", Port: 80, HTTP1: 1, Annotation: new("")}}, []string{shop + "--overwrite " + key + "web:80"}},
		{"Services that share a pod's port", []UnmarkedPort{
			{Service: "shop/db", Port: 80, HTTP1: 1, With: shared}, {Service: "shop/db-client", Port: 8080, HTTP1: 1, With: shared},
		}, []string{shop + key + "db:80,db-client:8080"}},
		{"one of them with another protocol", []UnmarkedPort{
			{Service: "shop/db", Port: 80, HTTP1: 1, With: shared}, {Service: "shop/db-client", Port: 8080, HTTP1: 1, With: shared}, {Service: "shop/db-client", Port: 8080, Other: 1},
		}, nil},
	} {
		var got []string
		for _, m := range PlanMarkings(tt.ports) {
			got = append(got, m.Command)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

// The command never exceeds the annotation's limit, and the advice counts the ports that it omits.
func TestMarkingLimit(t *testing.T) {
	t.Parallel()
	for room, omitted := range []int{2, 1, 0} {
		var entries []string
		for i := range annotation.MaxHTTPPorts - room {
			entries = append(entries, fmt.Sprint("s", i))
		}
		value := new(strings.Join(entries, ","))
		m := PlanMarkings([]UnmarkedPort{{Service: "shop/a", Port: 80, HTTP1: 1, Annotation: value}, {Service: "shop/b", Port: 80, HTTP1: 1}})[0]
		_, written, _ := strings.Cut(m.Command, "=")
		valid, invalid := annotation.ParseHTTPPorts(written)
		if room > 0 && (len(valid) != annotation.MaxHTTPPorts || len(invalid) > 0) || (room == 0) != (m.Command == "") {
			t.Errorf("room for %d: the command has %d entries: %v", room, len(valid), invalid)
		}
		if advice := m.Advise().String(); m.Omitted != omitted || strings.Contains(advice, "no room for") != (omitted > 0) {
			t.Errorf("room for %d: %.200s", room, advice)
		}
	}
}

// Whatever the annotation holds, the command is printable, and a shell passes one value that keeps its valid entries.
func FuzzMarkingCommand(f *testing.F) {
	for _, seed := range []string{"web", "*:ui, 80", "it's", "$HOME `pwd` \\ \"", "a\x1b[2J,b\nc", "API:\t80"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		command := PlanMarkings([]UnmarkedPort{{Service: "shop/new", Port: 80, HTTP1: 1, Annotation: &value}})[0].Command
		if command == "" || len(command) > 1<<16 {
			return
		}
		out, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\n' `+command).Output()
		args := strings.Split(strings.TrimSuffix(string(out), "\n"), "\n")
		if err != nil || len(args) != 6 || text.Escape(command) != command {
			t.Fatalf("%q has the arguments %q: %v", command, args, err)
		}
		before, _ := annotation.ParseHTTPPorts(value + ",new:80")
		after, _ := annotation.ParseHTTPPorts(strings.TrimPrefix(args[5], annotation.KeyHTTPPorts+"="))
		if i := slices.IndexFunc(before, func(s annotation.PortSelector) bool { return !slices.Contains(after, s) }); i >= 0 {
			t.Errorf("%q lacks the entry %s", command, before[i])
		}
	})
}
