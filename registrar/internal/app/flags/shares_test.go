package flags

import (
	"testing"

	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A process without --shares, such as the registrar of the systemd unit, enforces the shares.
func TestSharesDefault(t *testing.T) {
	t.Parallel()
	var mode model.ShareMode
	AddSharesFlag(pflag.NewFlagSet("run", pflag.ContinueOnError), &mode)
	if !mode.IsEnforced() {
		t.Errorf("the default is %q, want enforce", mode)
	}
}
