package console

import (
	"context"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
)

// health is the immutable outcome of one run of the checks.
type health struct {
	// Report is the same as for the check command, so that both agree.
	check.Report

	// Time is zero until the first run has finished. Problem is why that run has no results.
	Time    time.Time
	Problem string
}

func (s *Server) runChecks(ctx context.Context) {
	results, err := s.source.Check(ctx)
	if err != nil {
		s.health.Store(&health{Verdict: check.Unknown, Time: time.Now(), Problem: err.Error()})
		return
	}
	s.health.Store(&health{Report: check.NewReport(results), Time: time.Now()})
}
