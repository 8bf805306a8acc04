package annotation

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestParseOnDemandPorts(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		"5000 - 5002, 20,20-20\n": "[20 5000-5002]",
		"1-65535":                 "[1-65535]",
		"":                        "empty value",
		"20,":                     "remove the extra comma",
		"5000-":                   `"5000-" is not a port or range; write 1-65535, as in "20,5000-5002"`,
		"0-5":                     "is not a port or range",
		"5-65536":                 "is not a port or range",
		"5000:5002":               "is not a port or range",
		"5000-50":                 `"5000-50" is reversed; write the lower port first`,
	} {
		cfg, err := Parse(map[string]string{KeyOnDemandPorts: value})
		if got := fmt.Sprint(cfg.OnDemandPorts, err); !strings.Contains(got, want) || cfg.Meshed || len(cfg.Unknown) > 0 {
			t.Errorf("%q: got %+v (%v), want %s", value, cfg, err, want)
		}
	}
}

// A valid value means the same after it is formatted, and an invalid one gets a well-formed error.
func FuzzOnDemandPorts(f *testing.F) {
	for _, seed := range []string{"20,5000-5002", "-", "1-2-3", "9-1", strings.Repeat("x", 500)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		in := map[string]string{KeyOnDemandPorts: value}
		cfg, err := Parse(in)
		if checkErrors(t, in, err); err != nil {
			return
		}
		text := strings.ReplaceAll(strings.Trim(fmt.Sprint(cfg.OnDemandPorts), "[]"), " ", ",")
		if again, err := Parse(map[string]string{KeyOnDemandPorts: text}); err != nil || !slices.Equal(again.OnDemandPorts, cfg.OnDemandPorts) {
			t.Errorf("%q is %s, and then %v (%v)", value, text, again.OnDemandPorts, err)
		}
	})
}
