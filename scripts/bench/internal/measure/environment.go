package measure

import "os"

// ClearRuntimeSettings keeps the caller's settings for Go's runtime from the processes that a benchmark starts. With GOGC=400, as
// is common for faster builds, the registrar would appear to need three times its memory, and less CPU time.
func ClearRuntimeSettings() {
	for _, name := range []string{"GOGC", "GOMEMLIMIT", "GOMAXPROCS"} {
		_ = os.Unsetenv(name) // fails only for an invalid name
	}
}
