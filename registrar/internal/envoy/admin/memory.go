package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
)

// ReadAllocated returns the bytes of heap in use. Unlike a request for a statistic, it costs Envoy almost nothing.
func (s Socket) ReadAllocated(ctx context.Context) (uint64, error) {
	body, err := s.sendRequest(ctx, http.MethodGet, "/memory")
	if err != nil {
		return 0, err
	}
	defer func() { _ = body.Close() }()
	var memory struct {
		Allocated uint64 `json:"allocated,string"`
	}
	if err := json.NewDecoder(body).Decode(&memory); err != nil {
		return 0, fmt.Errorf("parse Envoy's memory report: %w", err)
	}
	return memory.Allocated, nil
}
