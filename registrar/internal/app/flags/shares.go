package flags

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// AddSharesFlag adds the flag --shares.
func AddSharesFlag(f *pflag.FlagSet, mode *model.ShareMode) {
	f.StringVar((*string)(mode), "shares", string(model.SharesEnforce), "what happens when a namespace exceeds its share of Envoy or the registrar: warn or enforce")
}

// ValidateShares checks the value of --shares.
func ValidateShares(mode model.ShareMode) error {
	if err := mode.Validate(); err != nil {
		return fmt.Errorf("--shares %q: %w", mode, err)
	}
	return nil
}
