// Package limit has the checks that every wire message of the mesh must pass
// before a receiver uses it, and their common error type. The messages' own
// packages (api/cni/v1, api/dns/v1, api/endpoint/v1) define the limits and
// combine the checks in Validate; the error texts are the same for all messages.
package limit

import (
	"fmt"
	"net/netip"
	"strings"
	"unicode/utf8"
)

// FieldError is the error of every Validate: one field of a message exceeds its
// limit or is malformed. A gRPC server returns it as InvalidArgument, the CNI
// plugin as code 7, and a reader of records ignores the record.
type FieldError struct {
	// Field is the path of the field in the message, spelled as in the .proto:
	// "capture.tcp_ports[3].port".
	Field string
	// Problem is what is wrong, with the value or length and the limit.
	Problem string
}

// Error returns field and problem.
func (e *FieldError) Error() string {
	return e.Field + ": " + e.Problem
}

// Errorf returns a *FieldError for field. It formats the problem like fmt.Sprintf and does not wrap errors.
func Errorf(field, format string, args ...any) error {
	return &FieldError{Field: field, Problem: fmt.Sprintf(format, args...)}
}

// Bytes returns an error for a text with more than most bytes, or with invalid
// UTF-8, which no message can contain. The error is a *FieldError.
func Bytes(field, value string, most int) error {
	if len(value) > most {
		return Errorf(field, "%d bytes, at most %d are allowed", len(value), most)
	}
	if !utf8.ValidString(value) {
		return Errorf(field, "%.64q is not UTF-8", value)
	}
	return nil
}

// Cut truncates a string so that it passes Bytes. It truncates at a character boundary and replaces invalid
// UTF-8 with question marks.
func Cut(text string, most int) string {
	text = strings.ToValidUTF8(text, "?")
	if len(text) <= most {
		return text
	}
	return strings.ToValidUTF8(text[:most], "")
}

// Count returns an error if a list or map with n entries has more than most. The
// error is a *FieldError.
func Count(field string, n, most int) error {
	if n > most {
		return Errorf(field, "%d entries, at most %d are allowed", n, most)
	}
	return nil
}

// List returns an error for a list with more than most entries, without checking them. Otherwise it returns
// the first error from check, which receives each entry with its path, field[i]. The error is a *FieldError if
// check's errors are.
func List[T any](field string, list []T, most int, check func(field string, entry T) error) error {
	if err := Count(field, len(list), most); err != nil {
		return err
	}
	for i, entry := range list {
		if err := check(fmt.Sprintf("%s[%d]", field, i), entry); err != nil {
			return err
		}
	}
	return nil
}

// Address returns an error for a text that has more than most bytes, is not
// an IP address, or has a zone, which means nothing on another host. The
// error is a *FieldError.
func Address(field, text string, most int) error {
	if err := Bytes(field, text, most); err != nil {
		return err
	}
	if addr, err := netip.ParseAddr(text); err != nil || addr.Zone() != "" {
		return Errorf(field, "%q is not an IP address without zone", text)
	}
	return nil
}

// Port returns an error unless number is a port, 1-65535. The error is a *FieldError.
func Port(field string, number uint32) error {
	if number < 1 || number > 65535 {
		return Errorf(field, "%d is not in 1-65535", number)
	}
	return nil
}

// First runs checks in order and returns the first error, so each check may rely on the previous checks.
func First(checks ...func() error) error {
	for _, check := range checks {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}
