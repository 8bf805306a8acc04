package portmode

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The flag overrides the stored value, and the result survives a restart without the flag, but not an uninstallation.
func TestResolve(t *testing.T) {
	t.Parallel()
	const target, fixed = model.PortModeTarget, model.PortMode15009
	for name, tt := range map[string]struct {
		stored, configured, want model.PortMode
		hasPods                  bool
		warning                  string
	}{
		"new node":                  {want: target},
		"new node with the flag":    {configured: fixed, want: fixed},
		"pods without a value":      {hasPods: true, want: fixed},
		"stored value":              {stored: target, hasPods: true, want: target},
		"stored value without pods": {stored: fixed, want: fixed},
		"changed flag":              {stored: fixed, configured: target, hasPods: true, want: target},
		"stored both":               {stored: "both", hasPods: true, want: target, warning: "stored=both value=target"},
		"stored both with the flag": {stored: "both", configured: fixed, hasPods: true, want: fixed, warning: "stored=both value=15009"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var warnings strings.Builder
			log := slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
			db, _, err := state.Open(filepath.Join(t.TempDir(), state.FileName), slog.New(slog.DiscardHandler))
			must(t, err)
			t.Cleanup(func() { _ = db.Close() })
			if tt.stored != "" {
				records, err := state.OpenRecords[record](db, bucket, log)
				must(t, err)
				must(t, records.Save(map[string]record{recordKey: {tt.stored}}))
			}
			expect := func(when string, configured, want model.PortMode) {
				t.Helper()
				if got, err := Resolve(db, configured, tt.hasPods, log); err != nil || got != want {
					t.Errorf("%s: got %q (%v), want %q", when, got, err, want)
				}
			}
			expect("first start", tt.configured, tt.want)
			expect("restart without the flag", "", tt.want)
			must(t, Forget(db, log))
			expect("after an uninstallation", "", target)
			if got := warnings.String(); !strings.Contains(got, tt.warning) || (got == "") != (tt.warning == "") {
				t.Errorf("got the warnings %q, want %q", got, tt.warning)
			}
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
