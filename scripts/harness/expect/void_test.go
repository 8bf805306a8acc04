package expect

import (
	"errors"
	"fmt"
	"io"
	"testing"
)

// An error is void only if all of its parts are.
func TestIsVoid(t *testing.T) {
	t.Parallel()
	void := fmt.Errorf("%w: too late", ErrVoid)
	for _, tt := range []struct {
		err  error
		want bool
	}{
		{nil, false},
		{io.EOF, false},
		{void, true},
		{fmt.Errorf("round 1: %w", errors.Join(void, nil, void)), true},
		{fmt.Errorf("round 1: %w", errors.Join(void, io.EOF)), false},
	} {
		if got := IsVoid(tt.err); got != tt.want {
			t.Errorf("IsVoid(%v) = %t, want %t", tt.err, got, tt.want)
		}
	}
}
