package metrics

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/admin"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

// envoyStatistics selects the Envoy statistics that are served. It excludes most per-cluster statistics, which
// contain pod names and far outnumber the rest.
const envoyStatistics = "^([^c]|c[^l]|cluster_manager|" + ejectionStatistics + ")"

// writePage writes the compressed page. If a process does not respond, its metrics are omitted, and
// portolan_metrics_missing names it.
func (h *Handler) writePage(ctx context.Context, page *bytes.Buffer) error {
	missing := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "portolan_metrics_missing", Help: "1 if a process of the node, envoy or dns, did not respond, so its metrics are missing.",
	}, []string{"process"})
	note := func(process string, err error) {
		missing.WithLabelValues(process).Set(0)
		if err != nil {
			missing.WithLabelValues(process).Set(1)
			h.cfg.Log.Warn("metrics are missing", "process", process, "error", err)
		}
	}
	out, err := gzip.NewWriterLevel(page, gzip.BestSpeed)
	if err != nil {
		return err
	}
	var inbound InboundCounts
	if h.cfg.Envoy != "" {
		inbound = InboundCounts{}
		err := h.copyEnvoy(ctx, out, envoyStatistics, inbound)
		note("envoy", err)
		if err != nil { // discard the partial output
			page.Reset()
			out.Reset(page)
			inbound = nil
		}
	}
	own, err := h.cfg.Own.Gather()
	if err != nil {
		return err
	}
	sources := prometheus.Gatherers{addProcessLabel("registrar", own)}
	if h.cfg.DNS != "" {
		families, err := h.readDNS(ctx)
		note("dns", err)
		sources = append(sources, addProcessLabel("dns", alignMetadata(families, own)))
	}
	if h.cfg.Access != nil {
		// These series have no label for an old Envoy, and must not decrease when it exits.
		maps.DeleteFunc(inbound, func(call stats.Call, _ InboundCount) bool { return call.OldEnvoy != "" })
		sources = append(sources, h.cfg.Access(inbound))
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(missing)
	families, err := append(sources, registry).Gather()
	if err != nil {
		return err
	}
	encoder := expfmt.NewEncoder(out, textFormat())
	for _, family := range families {
		if err := encoder.Encode(family); err != nil {
			return err
		}
	}
	return out.Close()
}

func (h *Handler) readDNS(ctx context.Context) ([]*dto.MetricFamily, error) {
	body, err := openURL(ctx, h.dns, "http://"+h.cfg.DNS+"/metrics")
	if err != nil {
		return nil, err
	}
	defer func() { _ = body.Close() }()
	parser := expfmt.NewTextParser(model.LegacyValidation)
	byName, err := parser.TextToMetricFamilies(body)
	if err != nil {
		return nil, err
	}
	var out []*dto.MetricFamily
	for _, family := range byName {
		out = append(out, family)
	}
	return out, nil
}

// copyEnvoy writes Envoy's metrics whose names match the filter, and the calls of old Envoys. inbound is as for rewriteMetrics.
func (h *Handler) copyEnvoy(ctx context.Context, to io.Writer, filter string, inbound InboundCounts) error {
	envoy := admin.Socket(h.cfg.Envoy)
	if h.cfg.Envoys != nil {
		envoy = h.cfg.Envoys.refresh(ctx, maxAge)
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	started := time.Now()
	body, err := envoy.OpenPrometheus(ctx, "^("+filter+"|"+overflowStatistics+")")
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()
	var page io.Reader = body
	if h.cfg.Envoys != nil {
		if page, err = h.cfg.Envoys.addOld(body, filter, filter == envoyStatistics); err != nil {
			return err
		}
	}
	return h.rewriteMetrics(to, page, inbound, started)
}

func openURL(ctx context.Context, client *http.Client, address string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		_ = resp.Body.Close()
		return nil, fmt.Errorf("%s answers %s", address, resp.Status)
	}
	return resp.Body, nil
}

// alignMetadata gives another process's metrics the help text of the registrar's metrics with the same name, and
// drops those of a different type. The processes may have different versions, and a page allows one help text and
// one type per name.
func alignMetadata(families, own []*dto.MetricFamily) []*dto.MetricFamily {
	return slices.DeleteFunc(families, func(family *dto.MetricFamily) bool {
		i := slices.IndexFunc(own, func(o *dto.MetricFamily) bool { return o.GetName() == family.GetName() })
		if i >= 0 {
			family.Help = own[i].Help
		}
		return i >= 0 && own[i].GetType() != family.GetType()
	})
}

// addProcessLabel adds the label "process" to the metrics that every Go process exports.
func addProcessLabel(process string, families []*dto.MetricFamily) prometheus.Gatherer {
	for _, family := range families {
		if !strings.HasPrefix(family.GetName(), "go_") && !strings.HasPrefix(family.GetName(), "process_") {
			continue
		}
		for _, metric := range family.GetMetric() {
			name := "process"
			metric.Label = append(slices.Clone(metric.GetLabel()), &dto.LabelPair{Name: &name, Value: &process})
			slices.SortFunc(metric.GetLabel(), func(a, b *dto.LabelPair) int { return strings.Compare(a.GetName(), b.GetName()) })
		}
	}
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return families, nil })
}
