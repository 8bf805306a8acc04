package check

// Health is the verdict of one check, or of all checks together.
type Health string

// The verdicts.
const (
	Healthy Health = "healthy"
	// Warning means that nothing has failed, but something needs attention or could not be checked.
	Warning Health = "warning"
	Failing Health = "failing"
	// Unknown means that there are no results.
	Unknown Health = "unknown"
)

// Health returns the verdict of one check.
func (c Result) Health() Health {
	switch {
	case len(c.Problems) > 0:
		return Failing
	case len(c.Warnings) > 0:
		return Warning
	}
	return Healthy
}

// Summarize returns the worst verdict among the results. It defines the mesh's health for `check` and for the console.
// A node that cannot be queried fails the check RegistrarID, so it makes the mesh Failing.
func Summarize(results []Result) Health {
	for _, h := range []Health{Failing, Warning, Healthy} {
		if Count(results, h) > 0 {
			return h
		}
	}
	return Unknown
}

// Count returns the number of results with the given verdict.
func Count(results []Result, h Health) int {
	n := 0
	for _, c := range results {
		if c.Health() == h {
			n++
		}
	}
	return n
}
