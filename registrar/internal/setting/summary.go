package setting

import "slices"

// Summary holds the settings of a Service's port in the JSON of the console and of top.
type Summary struct {
	Settings Rows `json:"settings,omitempty"`
}

// Summarize describes a Service's port.
func Summarize(p ServicePort) Summary {
	return Summary{Settings: DescribeService(p)}
}

// Merge returns the distinct settings of two ports that lead to the same port of a pod.
func (s Summary) Merge(other Summary) Summary {
	added := other.Settings.Select(func(o Row) bool {
		return !slices.ContainsFunc(s.Settings, func(r Row) bool { return r.String() == o.String() })
	})
	return Summary{Settings: slices.Concat(s.Settings, added)}
}
