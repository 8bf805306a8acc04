package services

import (
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Only an entry with both a Service and a port overrides a port's name. No entry overrides appProtocol.
func TestEntryOverridesName(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, appProtocol, entries string
		want                       port.Protocol
	}{
		{"tcp-api", "", "web:80", port.HTTP},
		{"tcp-api", "", "web:tcp-api", port.HTTP},
		{"https", "", "web,web:80", port.HTTP},
		{"tcp-api", "", "web,80,*:tcp-api,web:81,api:80", port.TCP},
		{"tcp-api", "tcp", "web:80", port.TCP},
		{"api", "redis", "web:80", port.TCP},
		{"grpc", "", "web:80", port.H2},
		{"api", "", "web", port.HTTP},
		{"api", "", "web:81", port.Unknown},
	} {
		entries, _ := annotation.ParseHTTPPorts(tt.entries)
		if got := FindDeclared("web", model.ServicePort{Name: tt.name, Number: 80, AppProtocol: tt.appProtocol}, entries); got != tt.want {
			t.Errorf("%+v: got %v", tt, got)
		}
	}
}
