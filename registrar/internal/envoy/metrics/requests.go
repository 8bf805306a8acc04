package metrics

import (
	"context"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ReadRequests returns how many requests the node's pods have sent, by the caller's name, and how many they have received.
func (h *Handler) ReadRequests(ctx context.Context) (sent map[model.ServiceKey]uint64, received uint64, err error) {
	sent = map[model.ServiceKey]uint64{}
	err = h.visitSeries(ctx, "^"+stats.Prefix+`\.requests\.`, func(line string) {
		_, rest, _ := strings.Cut(line, "{"+stats.CallTag+`="`)
		tag, rest := cutValue(rest)
		n, _ := strconv.ParseUint(rest[strings.LastIndex(rest, " ")+1:], 10, 64) // a malformed line counts as 0
		if call, _ := stats.ParseCall(tag, h.cfg.TrustDomain); call.Reporter == "source" {
			sent[model.ServiceKey{Namespace: call.SourceNamespace, Name: call.SourceService}] += n
		} else {
			received += n
		}
	})
	return sent, received, err
}
