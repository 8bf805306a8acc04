package access_test

import (
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
)

// The port's entry decides a call, then the entry for other ports, and then the default.
func TestDecide(t *testing.T) {
	t.Parallel()
	const listed, others = "80=ns/shop/sa/a 10.9.0.0/16", "*=mesh"
	one := mustParse(t, listed)
	both := access.Merge(one, mustParse(t, others))
	for name, tt := range map[string]struct {
		rule          access.Rule
		port          uint16
		caller        access.Caller
		want          access.Result
		entry, origin string
	}{
		"listed identity":       {both, 80, newCaller("td.test/ns/shop/sa/a"), access.Allowed, listed, listed},
		"other identity":        {both, 80, newCaller("td.test/ns/shop/sa/b"), access.Refused, listed, listed},
		"other trust domain":    {both, 80, newCaller("other.test/ns/shop/sa/a"), access.Refused, listed, listed},
		"listed address":        {both, 80, newCaller("10.9.0.1"), access.Allowed, listed, listed},
		"unknown caller":        {both, 80, access.Caller{}, access.Refused, listed, listed},
		"other port":            {both, 81, newCaller("td.test/ns/shop/sa/b"), access.Allowed, others, others},
		"other port, plaintext": {both, 81, newCaller("10.9.0.1"), access.Refused, others, others},
		"no entry":              {one, 81, newCaller("10.1.0.1"), access.Allowed, "*=anyone", ""},
		"no rule":               {nil, 80, access.Caller{}, access.Allowed, "*=anyone", ""},
	} {
		got := tt.rule.Decide(access.Call{Port: tt.port, Caller: tt.caller, TrustDomain: trustDomain})
		if got.Result != tt.want || got.Entry.String() != tt.entry || got.Entry.Origin.Key != tt.origin {
			t.Errorf("%s: got %+v from %q, want result %d by %q from %q", name, got, got.Entry.Origin.Key, tt.want, tt.entry, tt.origin)
		}
	}
	if (access.Decision{}).Result != access.Refused {
		t.Error("the zero Decision does not refuse")
	}
}
