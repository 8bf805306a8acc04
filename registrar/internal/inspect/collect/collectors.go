package collect

// Collectors has one collector for each diagnostic command. They are safe for concurrent use.
type Collectors struct {
	Status  *Status
	Check   *Check
	Explain *Explain
	Access  *Access
	Console *Console
}

// New returns the collectors that read src.
func New(src Sources) Collectors {
	status, access := &Status{src: src}, &Access{src: src}
	paths := pathDiagnoser{registry: src.Registry, cluster: src.Cluster}
	return Collectors{
		Status:  status,
		Check:   &Check{src: src, status: status, access: access, paths: paths},
		Explain: &Explain{src: src, paths: paths},
		Access:  access,
		Console: &Console{src: src, access: access},
	}
}
