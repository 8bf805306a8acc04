package wait

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

// fatalRecorder records the message of Fatalf instead of failing the test.
type fatalRecorder struct {
	testing.TB

	message string
}

func (r *fatalRecorder) Fatalf(format string, args ...any) {
	r.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// Until returns as soon as the condition holds.
func TestUntil(t *testing.T) {
	t.Parallel()
	calls := 0
	Until(t, "the third call", func() bool {
		calls++
		return calls >= 3
	})
	if calls != 3 {
		t.Errorf("the condition was called %d times, want 3", calls)
	}
}

// Output returns the match once a line has it.
func TestOutput(t *testing.T) {
	t.Parallel()
	log := "not ready 0\n"
	lines := []string{"starting\n", "ready 1\n"}
	read := func() string {
		log, lines = log+lines[0], lines[1:]
		return log
	}
	if got := Output(t, time.Minute, read, `^ready \d$`); got != "ready 1" {
		t.Errorf("got %q, want the last line", got)
	}
}

// A check that never succeeds fails the test with its last result.
func TestTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		recorder := &fatalRecorder{TB: t}
		calls := 0
		done := make(chan struct{})
		go func() {
			defer close(done)
			Within(recorder, time.Minute, func() string {
				calls++
				return fmt.Sprint("call ", calls)
			})
		}()
		<-done
		if want := fmt.Sprint("after 1m0s: call ", calls); calls < 2 || recorder.message != want {
			t.Errorf("failed with %q, want %q after several calls", recorder.message, want)
		}
	})
}
