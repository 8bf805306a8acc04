package traffic

import (
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// A share ends within steadyTimeout of its last failure, even if the later calls are too few to contradict it.
func TestShareEndsWithFailures(t *testing.T) {
	t.Parallel()
	var m steadyMeter
	failed := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	m.add(failed, 1000, map[outcome.Failure]uint64{outcome.ServerError: 400})
	for age := time.Minute; age <= 2*steadyTimeout; age += time.Minute {
		m.add(failed.Add(age), 1, nil)
		if got := m.read().Application.Value; (got > 0) != (age <= steadyTimeout) {
			t.Errorf("the share is %v after %v", got, age)
		}
	}
}
