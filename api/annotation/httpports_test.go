package annotation

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestParseHTTPPorts(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ value, valid, problem string }{
		{"Frontend, api : 8080,\n3000,*:web,*:80,api:admin\n", "[frontend api:8080 3000 *:web 80 api:admin]", ""},
		{"", "[]", "empty value"},
		{"web,", "[web]", "extra comma"},
		{"web,api:70000", "[web]", `"api:70000" is not a Service or a port (1-65535); write`},
		{"*,0,:80,web:,80-90,80:8080,80=h2,web.shop,a b,a:b:c,*:*", "[]", `"*" is not`},
		{strings.Repeat("a,", MaxHTTPPorts) + "b", fmt.Sprint(slices.Repeat([]string{"a"}, MaxHTTPPorts)), "more than 256"},
	} {
		valid, invalid := ParseHTTPPorts(tt.value)
		if fmt.Sprint(valid) != tt.valid || !strings.Contains(invalid.Error(), tt.problem) || (invalid == nil) != (tt.problem == "") {
			t.Errorf("%q: %v and %q, want %s and %q", tt.value, valid, invalid, tt.valid, tt.problem)
		}
	}
	if got := FindMisplaced(nil, map[string]string{"config.aether.io/http-port": "80"}, true); !strings.Contains(got.Error(), "write "+KeyHTTPPorts) {
		t.Errorf("a misspelled key: %q", got)
	}
}

func FuzzParseHTTPPorts(f *testing.F) {
	f.Add("frontend,api:8080,3000,*:web," + strings.Repeat("\xff?", 99))
	f.Fuzz(func(t *testing.T, value string) {
		valid, invalid := ParseHTTPPorts(value)
		for _, s := range valid {
			if again, _ := ParseHTTPPorts(s.String()); !slices.Equal(again, []PortSelector{s}) {
				t.Errorf("%#v is read back as %#v", s, again)
			}
		}
		for _, err := range invalid {
			if text := err.Error(); len(text) >= maxLine || strings.Contains(text, "\n") {
				t.Errorf("not one short line: %q", text)
			}
		}
	})
}
