// Package handwritten configures the Envoy and the HAProxy with which the mesh is compared. An administrator could write
// these configurations by hand for one client pod and one server pod.
package handwritten

import (
	_ "embed" // for the configuration
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"text/template"
)

// The ports in the client pod on which the proxy accepts requests. It forwards them to
// the server pod with HTTP/1.1, with HTTP/2, or as raw TCP. HAProxy has no HTTP2Port.
const (
	HTTP1Port = 16001
	HTTP2Port = 16002
	TCPPort   = 16003
)

//go:embed handwritten.yaml
var envoyTemplate string

//go:embed haproxy.cfg
var haproxyTemplate string

// Config holds the locations of the two pods. If a pod is on another node, its network namespace is empty.
type Config struct {
	// Dir is the directory with the files of WriteCertificates.
	Dir string
	// ClientNetns and ServerNetns are the paths of the pods' network namespaces.
	ClientNetns, ServerNetns string
	// ServerIP is the server pod's address.
	ServerIP netip.Addr
}

// Arguments returns the arguments for an Envoy with this number of workers and with the
// configuration at path.
func Arguments(path string, workers int) []string {
	return []string{"-c", path, "--concurrency", strconv.Itoa(workers), "--disable-hot-restart"}
}

// Write writes Envoy's configuration.
func (c Config) Write(path string) error { return c.writeTemplate(path, envoyTemplate) }

// WriteHAProxy writes HAProxy's configuration. Both network namespaces must be in /run/netns.
func (c Config) WriteHAProxy(path string) error { return c.writeTemplate(path, haproxyTemplate) }

func (c Config) writeTemplate(path, source string) error {
	tmpl, err := template.New("").Funcs(template.FuncMap{"base": filepath.Base}).Parse(source)
	if err != nil {
		return fmt.Errorf("read the configuration: %w", err)
	}
	var text strings.Builder
	if err := tmpl.Execute(&text, struct {
		Config
		Ports   map[string]int
		TCPPort int
	}{c, map[string]int{"http_protocol_options": HTTP1Port, "http2_protocol_options": HTTP2Port}, TCPPort}); err != nil {
		return fmt.Errorf("write the configuration: %w", err)
	}
	if err := os.WriteFile(path, []byte(text.String()), 0o600); err != nil {
		return fmt.Errorf("write the configuration: %w", err)
	}
	return nil
}
