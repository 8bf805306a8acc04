package model

import (
	"cmp"
	"errors"
)

// ShareMode says what happens to a namespace that exceeds a share of memory.
type ShareMode string

// The values of the setting shares, whose default is SharesEnforce. The zero ShareMode refuses nothing.
const (
	// SharesWarn only reports the excess.
	SharesWarn ShareMode = "warn"
	// SharesEnforce refuses the excess.
	SharesEnforce ShareMode = "enforce"
)

// Validate returns an error unless m is one of the setting's values.
func (m ShareMode) Validate() error {
	if m != SharesWarn && m != SharesEnforce {
		return errors.New("use warn or enforce")
	}
	return nil
}

// IsEnforced reports whether an excess is refused.
func (m ShareMode) IsEnforced() bool { return m == SharesEnforce }

// SharedResource names something that all namespaces draw on, such as "routes". The name appears in the output of
// `check` and as the value of a metric's label, so it can never change. The package that accounts for a resource
// declares its name.
type SharedResource string

// ShareEffect is what an excess means for its namespace.
type ShareEffect string

// The effects of an excess.
const (
	// ShareRefused means that an object, a connection or a request of the namespace is refused.
	ShareRefused ShareEffect = "refused"
	// ShareDropped means that calls work, but their copies, records or details are lost.
	ShareDropped ShareEffect = "dropped"
	// ShareWarned means that nothing is refused or lost, so the excess can still harm other namespaces.
	ShareWarned ShareEffect = "warned"
)

// Excess reports that a namespace exceeds its share of a resource.
type Excess struct {
	Namespace string         `json:"namespace"`
	Resource  SharedResource `json:"resource"`
	Effect    ShareEffect    `json:"effect"`
	// Message names the object, the amount, the share and the fix. It omits the namespace, the resource and the node.
	Message string `json:"message"`
	// Fix repeats the end of Message for the checks, which run in the registrar.
	Fix string `json:"-"`
}

// WithFix returns the excess with a fix at the end of its message.
func (e Excess) WithFix(fix string) Excess {
	e.Message += ": " + fix
	e.Fix = fix
	return e
}

// Compare orders excesses by namespace, resource, effect and message.
func (e Excess) Compare(o Excess) int {
	return cmp.Or(cmp.Compare(e.Namespace, o.Namespace), cmp.Compare(e.Resource, o.Resource),
		cmp.Compare(e.Effect, o.Effect), cmp.Compare(e.Message, o.Message))
}
