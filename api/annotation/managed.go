package annotation

// Managed is the value of aether.io/managed or aether.io/services on a pod or namespace.
type Managed uint8

// The values. The zero value is Unset.
const (
	// Unset neither joins nor stays out.
	Unset Managed = iota
	// Joined asks for the mesh.
	Joined
	// Out keeps the pod out of the mesh.
	Out
)

// String returns "unset", "joined" or "out".
func (m Managed) String() string {
	switch m {
	case Joined:
		return "joined"
	case Out:
		return "out"
	case Unset:
	}
	return "unset"
}

// ParseManaged reads the value of aether.io/managed: of the annotation, or of
// the label of the same name on a pod or a namespace. The error is an *Error.
func ParseManaged(value string) (Managed, error) {
	p := &parser{annotations: map[string]string{KeyManaged: value}}
	if managed := p.parseManaged(); len(p.errs) == 0 {
		return managed, nil
	}
	return Unset, p.errs[0]
}

func (p *parser) parseManaged() Managed {
	switch value, ok := p.lowerValue(KeyManaged); {
	case !ok:
	case value == "true":
		return Joined
	case value == "false":
		return Out
	default:
		p.failSpelling(KeyManaged, value, `neither "true" nor "false"`, `write "true" to join the mesh, "false" to stay out`)
	}
	return Unset
}

// OptIn returns what the pod itself asks for, from its annotations alone: Out if managed is
// "false"; Joined if managed has any other value or if there is a port annotation; else
// Unset. The plugin calls it at ADD.
//
// A value other than "true" or "false" counts as Joined, so that Parse refuses the pod instead of letting it
// start half-meshed.
func OptIn(annotations map[string]string) Managed {
	if value, ok := annotations[KeyManaged]; ok {
		if lowerASCII(trimBlanks(value)) == "false" {
			return Out
		}
		return Joined
	}
	_, one := annotations[KeyPort]
	_, many := annotations[KeyPorts]
	if one || many {
		return Joined
	}
	return Unset
}

// ParseServices reads the value of the label or annotation aether.io/services. The error is an *Error.
//
// Parse does not read this key, because an invalid value must not keep a pod from starting.
func ParseServices(value string) (Managed, error) {
	switch lowerASCII(trimBlanks(value)) {
	case "true":
		return Joined, nil
	case "false":
		return Out, nil
	}
	return Unset, &Error{Key: KeyServices, Value: value, Problem: `neither "true" nor "false"`, Fix: `write "true" or "false"`}
}
