package check

import (
	"errors"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// DescribeErrors returns a finding for each error that is not nil, and for each error of an errors.Join.
func DescribeErrors(errs ...error) (findings []Finding) {
	for _, err := range errs {
		// fmt.Errorf can also wrap several errors, but does not give each a line.
		list, ok := err.(interface{ Unwrap() []error }) // a wrapped list is part of one message
		if ok && len(list.Unwrap()) > 0 && strings.HasPrefix(err.Error()+"\n", list.Unwrap()[0].Error()+"\n") {
			findings = append(findings, DescribeErrors(list.Unwrap()...)...)
		} else if err != nil {
			findings = append(findings, describeError(err))
		}
	}
	return findings
}

// describeError returns the parts of an error. The two outer errors are the cause, and what they wrap is the detail.
func describeError(err error) Finding {
	fix, _ := errors.AsType[model.Fix](err)
	f := SeparateFix(text.OneLine(err.Error()), string(fix))
	if inner := errors.Unwrap(errors.Unwrap(err)); inner != nil {
		detail := SeparateFix(text.OneLine(inner.Error()), f.Fix).Cause
		if cause, ok := strings.CutSuffix(f.Cause, ": "+detail); ok {
			f.Cause, f.Detail = cause, detail
		}
	}
	return f
}

// SeparateFix returns the parts of a message whose producer has named the fix, which may be empty. Any later text stays with the fix.
func SeparateFix(message, fix string) Finding {
	if cause, rest, ok := strings.CutLast(message, fix); ok && fix != "" {
		return Finding{Cause: strings.TrimRight(cause, ":; "), Fix: fix + rest}
	}
	return Finding{Cause: message}
}

// listFindings returns a finding for each problem that is not zero.
func listFindings(problems ...model.Problem) (findings []Finding) {
	for _, p := range problems {
		if !p.IsZero() {
			findings = append(findings, Finding{Cause: p.Cause, Detail: text.OneLine(p.Detail), Fix: p.Fix})
		}
	}
	return findings
}
