package annotation

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
)

// MaxFaultDelay is the longest delay of a fault.
const MaxFaultDelay = 5 * time.Minute

// FromMesh is the value of Fault.From that selects every caller.
const FromMesh access.Identity = "mesh"

// Fault is one entry of KeyFault, such as "8080 from=ns/shop/sa/web abort=503 percent=20 until=2027-01-05T10:00:00Z".
type Fault struct {
	Port uint16 `json:"port"`
	// From is FromMesh, or a pattern for the callers' SPIFFE IDs.
	From access.Identity `json:"from"`
	// Delay is how long a request waits, and Abort is the HTTP status that it then gets. At least one is set.
	Delay time.Duration `json:"delay,omitempty"`
	Abort uint32        `json:"abort,omitempty"`
	// Percent is the percentage of those callers' requests that get the fault, from 1 to 100.
	Percent uint32 `json:"percent"`
	// Until is when the fault expires, in UTC and in whole seconds.
	Until time.Time `json:"until"`
}

// String returns the entry as it is written in the annotation.
func (f Fault) String() string {
	text := fmt.Sprintf("%d from=%s", f.Port, f.From)
	if f.Delay > 0 {
		text += " delay=" + f.Delay.String()
	}
	if f.Abort > 0 {
		text += fmt.Sprint(" abort=", f.Abort)
	}
	return fmt.Sprintf("%s percent=%d until=%s", text, f.Percent, f.Until.UTC().Format(time.RFC3339))
}

// IsActive reports whether the fault has not expired yet.
func (f Fault) IsActive(now time.Time) bool { return now.Before(f.Until) }

// Callers returns the callers that get the fault.
func (f Fault) Callers() access.Callers {
	if f.From == FromMesh {
		return access.Callers{Mesh: true}
	}
	return access.Callers{Identities: []access.Identity{f.From}}
}

// Faults are the entries of one pod, sorted by port. A port has at most one.
type Faults []Fault

// String returns the entries as they are written in the annotation.
func (fs Faults) String() string { return joinEntries(fs) }

// Find returns a port's fault, or nil. It may have expired.
func (fs Faults) Find(port uint16) *Fault {
	if i := slices.IndexFunc(fs, func(f Fault) bool { return f.Port == port }); i >= 0 {
		return &fs[i]
	}
	return nil
}

// ParseFaults reads KeyFault from a pod's annotations. It returns the valid entries, including expired ones, even if others
// are invalid. tcpPorts are the ports that the pod declares as raw TCP.
func ParseFaults(annotations map[string]string, tcpPorts []uint16) (valid Faults, invalid Errors) {
	if _, ok := annotations[KeyFault]; !ok {
		return nil, nil
	}
	p := &parser{annotations: annotations}
	entryList[Fault]{
		parse:     func(text string) (Fault, *access.SyntaxError) { return parseFault(text, tcpPorts) },
		continues: continuesFault,
		add: func(text string, f Fault) *access.SyntaxError {
			if valid.Find(f.Port) != nil {
				return &access.SyntaxError{Text: text, Problem: "repeats a port", Fix: "give each port one fault"}
			}
			valid = append(valid, f)
			return nil
		},
	}.read(p, KeyFault)
	slices.SortFunc(valid, func(a, b Fault) int { return cmp.Compare(a.Port, b.Port) })
	return valid, p.errs
}

// continuesFault finds a piece that starts with a setting, because a fault that loses its "percent=1" hits every request.
// A fault has many "=", so a piece after a comma needs a port and callers to be an entry.
func continuesFault(_, gap, piece string) bool {
	piece = lowerASCII(normalizeBlanks(piece))
	first, _, _ := strings.Cut(piece, " ")
	isEntry := strings.Trim(first, digits) == "" && strings.Contains(piece, " from=")
	return strings.Contains(first, "=") || strings.Contains(gap, ",") && !isEntry
}

func parseFault(text string, tcpPorts []uint16) (f Fault, err *access.SyntaxError) {
	words := strings.Split(text, " ")
	if f.Port, err = parseHTTPPort(words[0], tcpPorts); err != nil {
		return f, err
	}
	f.Percent = 100
	var seen []string
	for _, word := range words[1:] {
		name, value, _ := strings.Cut(word, "=")
		if name = lowerASCII(name); slices.Contains(seen, name) {
			return f, &access.SyntaxError{Text: word, Problem: "repeats a setting", Fix: "write each setting once"}
		}
		if fix := f.Set(name, value); fix != "" {
			return f, &access.SyntaxError{Text: word, Problem: "invalid", Fix: fix}
		}
		seen = append(seen, name)
	}
	switch {
	case f.From == "":
		return f, &access.SyntaxError{Text: text, Problem: "no callers", Fix: "add from=ns/<namespace>/sa/<name> or from=mesh"}
	case f.Delay == 0 && f.Abort == 0:
		return f, &access.SyntaxError{Text: text, Problem: "no effect", Fix: "add abort=503 or delay=2s"}
	case f.Until.IsZero():
		return f, &access.SyntaxError{Text: text, Problem: "no until=", Fix: "use `kubectl portolan fault`, which sets the end"}
	}
	return f, nil
}

// Set stores one setting of an entry, such as "abort" with the value "503". If it is invalid, fix is not empty.
func (f *Fault) Set(name, value string) (fix string) {
	var err error
	switch name {
	case "from":
		if f.From = parseIdentity(value); f.From != FromMesh && !f.From.IsValid() {
			return `write ns/<namespace>/sa/<name or *>, or "mesh"`
		}
	case "delay":
		if f.Delay, err = time.ParseDuration(lowerASCII(value)); err != nil || f.Delay < time.Millisecond || f.Delay > MaxFaultDelay {
			return "write a delay from 1ms to 5m"
		}
	case "abort":
		if f.Abort = parseInRange(value, 400, 599); f.Abort == 0 {
			return "write an HTTP status from 400 to 599"
		}
	case "percent":
		if f.Percent = parseInRange(value, 1, 100); f.Percent == 0 {
			return "write a whole number from 1 to 100"
		}
	case "until":
		until, err := time.Parse(time.RFC3339, strings.ToUpper(value))
		// Envoy's clock counts nanoseconds in 64 bits, and JSON has no room for a year with five digits.
		if f.Until = until.UTC().Truncate(time.Second); err != nil || f.Until.Year() < 1970 || f.Until.Year() > 2200 {
			return "write a time like 2027-01-05T10:00:00Z"
		}
	default:
		return "use only from, delay, abort, percent and until"
	}
	return ""
}
