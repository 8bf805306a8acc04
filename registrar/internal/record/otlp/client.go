package otlp

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	logsservice "go.opentelemetry.io/proto/slim/otlp/collector/logs/v1"
	traceservice "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/host/nodesocket"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

const (
	// requestTimeout is the default of OpenTelemetry's exporters.
	requestTimeout = 10 * time.Second
	// maxRetryAfter keeps a single response from suspending the export for long.
	maxRetryAfter = 5 * time.Minute
	// maxResponse limits the headers and the body of a response, in bytes.
	maxResponse = 64 << 10
	// maxProblem limits the description of a failure, which contains the receiver's text.
	maxProblem = 512

	protobufType = "application/x-protobuf"
)

// client sends OTLP/HTTP requests.
type client struct {
	endpoint  *url.URL
	userAgent string
	http      *http.Client
}

func newClient(endpoint *url.URL, version string) *client {
	return &client{endpoint: endpoint, userAgent: "portolan/" + version, http: &http.Client{
		Timeout:   requestTimeout,
		Transport: &http.Transport{DialContext: nodesocket.NewDialer().DialContext, MaxResponseHeaderBytes: maxResponse, TLSHandshakeTimeout: requestTimeout},
		// A receiver must not be able to direct the registrar to another address on the node's network.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// result is the outcome of one request.
type result struct {
	// problem is empty if the receiver accepted all records.
	problem string
	// rejected is the number of records that the receiver will never accept.
	rejected    int64
	isRetryable bool
	retryAfter  time.Duration
}

// send posts a batch of size records once.
func (c *client) send(ctx context.Context, s signal, body []byte, size int64) result {
	r, err := c.post(ctx, s, body, size)
	if err != nil {
		r = result{problem: err.Error(), isRetryable: true}
	}
	r.problem = record.CleanText(r.problem, maxProblem)
	return r
}

func (c *client) post(ctx context.Context, s signal, body []byte, size int64) (result, error) {
	//nolint:gosec // the path is a constant of the signal
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.endpoint.JoinPath(s.path).String(), bytes.NewReader(body))
	if err != nil {
		return result{}, err
	}
	request.Header.Set("Content-Type", protobufType)
	request.Header.Set("User-Agent", c.userAgent)
	response, err := c.http.Do(request)
	if err != nil {
		return result{}, err
	}
	defer response.Body.Close()
	// The status decides. A retry after an incomplete body could duplicate the records.
	reply, _ := io.ReadAll(io.LimitReader(response.Body, maxResponse))
	return judgeResponse(s, response, reply, size), nil
}

// judgeResponse follows https://opentelemetry.io/docs/specs/otlp/#otlphttp-response.
func judgeResponse(s signal, response *http.Response, body []byte, size int64) result {
	if response.StatusCode/100 == 2 {
		rejected, message := s.parseResponse(body)
		if rejected = min(rejected, size); rejected <= 0 {
			return result{}
		}
		return result{rejected: rejected, problem: fmt.Sprintf("the collector rejected %d of %d records: %s", rejected, size, message)}
	}
	problem := "the collector responded with " + response.Status
	var details status.Status
	if response.Header.Get("Content-Type") == protobufType && proto.Unmarshal(body, &details) == nil && details.GetMessage() != "" {
		problem += ": " + details.GetMessage()
	}
	switch response.StatusCode {
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return result{problem: problem, isRetryable: true, retryAfter: parseRetryAfter(response.Header.Get("Retry-After"))}
	default:
		return result{problem: problem, rejected: size}
	}
}

// parseRetryAfter returns zero for an invalid header.
func parseRetryAfter(header string) time.Duration {
	var delay time.Duration
	if seconds, err := strconv.ParseUint(header, 10, 32); err == nil {
		delay = time.Duration(seconds) * time.Second
	} else if date, err := http.ParseTime(header); err == nil {
		delay = time.Until(date)
	}
	return min(max(delay, 0), maxRetryAfter)
}

func parseLogsResponse(body []byte) (rejected int64, message string) {
	var response logsservice.ExportLogsServiceResponse
	if proto.Unmarshal(body, &response) != nil {
		return 0, ""
	}
	return response.GetPartialSuccess().GetRejectedLogRecords(), response.GetPartialSuccess().GetErrorMessage()
}

func parseSpansResponse(body []byte) (rejected int64, message string) {
	var response traceservice.ExportTraceServiceResponse
	if proto.Unmarshal(body, &response) != nil {
		return 0, ""
	}
	return response.GetPartialSuccess().GetRejectedSpans(), response.GetPartialSuccess().GetErrorMessage()
}
