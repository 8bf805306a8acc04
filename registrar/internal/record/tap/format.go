package tap

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// FormatRecord describes a call in one line, with its start in this time zone.
func FormatRecord(r record.Record, zone *time.Location) string {
	why := r.Reason
	if why == "" && r.Failure != outcome.ServerError { // the status says that
		why = string(r.Failure)
	}
	fields := []string{
		r.Start.In(zone).Format("15:04:05.000"), string(r.Direction), cmp.Or(formatParty(r.Source), "unknown"), "->", formatDestination(r),
		formatRequest(r.Request), why, formatDuration(r.Duration),
	}
	if r.Request != nil && r.Request.InjectedDelay {
		fields = append(fields, "(injected delay)")
	}
	if r.Request != nil && r.Request.Route != "" {
		fields = append(fields, "route="+strconv.Quote(r.Request.Route))
	}
	return strings.Join(slices.DeleteFunc(fields, func(field string) bool { return field == "" }), " ")
}

func formatParty(p record.Party) string {
	if p.Pod == "" && p.Namespace != "" && p.Service != "" {
		return p.Namespace + "/" + p.Service
	}
	return cmp.Or(p.Pod, p.Service, p.Address)
}

func formatDestination(r record.Record) string {
	name, number := formatParty(r.Destination), strconv.Itoa(int(r.Port))
	switch {
	case name == "":
		return cmp.Or(r.Dialed, "unknown")
	case r.Port == 0:
		return name
	case name == r.Destination.Address:
		return net.JoinHostPort(name, number)
	}
	return name + ":" + number
}

// formatRequest returns the method, the path and the status.
func formatRequest(q *record.Request) string {
	if q == nil {
		return "TCP"
	}
	method, status := cmp.Or(q.Method, "-"), strconv.Itoa(q.Status)
	if q.IsGRPC {
		method = "gRPC"
	}
	switch {
	case q.GRPCStatus != nil:
		status = codes.Code(*q.GRPCStatus).String()
	case q.Status == 0:
		status = "-"
	}
	return method + " " + cmp.Or(q.Path, "-") + " " + status
}

func formatDuration(d time.Duration) string {
	if d < time.Millisecond {
		return "<1ms"
	}
	return d.Round(time.Millisecond).String()
}
