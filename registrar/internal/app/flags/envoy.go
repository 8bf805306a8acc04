package flags

import (
	"cmp"
	"os"
)

// EnvoyAdminEnv is the variable that identifies the Envoy of a data plane pod. Kubernetes expands no variables in the commands
// of probes and hooks.
const EnvoyAdminEnv = "ENVOY_ADMIN_PATH"

// FindEnvoyAdmin returns the default admin socket for the commands that run next to one Envoy.
func FindEnvoyAdmin() string { return cmp.Or(os.Getenv(EnvoyAdminEnv), DefaultEnvoyAdmin) }
