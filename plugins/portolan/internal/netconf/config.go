package netconf

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/containernetworking/cni/pkg/types"

	"github.com/portolan-mesh/portolan/api/cni/ownedlist"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// defaultTimeout is the default of timeoutSeconds.
const defaultTimeout = 5 * time.Second

const (
	// maxTimeout is the largest timeoutSeconds: runtimes give up on a sandbox after two
	// minutes.
	maxTimeout = time.Minute
	// maxSocketPath is the longest path in a unix socket address.
	maxSocketPath = 107
	// maxPath leaves room for the names of pins and notes.
	maxPath = 3800
)

// attachmentKeys returns the keys under which runtimes pass the list of live attachments in
// GC: the specification and the library once differed, and libraries now write both.
func attachmentKeys() []string {
	return []string{"cni.dev/valid-attachments", "cni.dev/attachments"}
}

// Config is the network configuration as the plugin uses it.
type Config struct {
	// CNIVersion of the configuration, and so of the result.
	CNIVersion string
	// Name of the network.
	Name string
	// Socket is the registrar's unix socket.
	Socket string
	// Timeout limits one command as a whole.
	Timeout time.Duration
	// BypassNamespaces are the namespaces whose pods are passed through without a call to
	// the registrar.
	BypassNamespaces []string
	// ReportStatus makes STATUS return an error if the registrar is unavailable or not
	// ready.
	ReportStatus bool
	// SpoolDir holds notes for the registrar, NetnsDir the pins.
	SpoolDir, NetnsDir string
	// StateDir holds the registrar's lists of the namespaces with a label or an access rule.
	StateDir string
	// Origin is zero unless the configuration comes from the mesh's own list.
	Origin ownedlist.Origin
	// Annotations of the pod. AnnotationsKnown is false if the runtime does not pass them,
	// which is not the same as a pod without annotations.
	Annotations      map[string]string
	AnnotationsKnown bool
	// DNS is the content of the pod's resolv.conf; nil if the runtime does not pass it.
	DNS *cniv1.DNSConfig
	// Live are the attachments that GC must keep. LiveKnown is false if the list is absent
	// or null; then GC does nothing.
	Live      []types.GCAttachment
	LiveKnown bool

	prevResult json.RawMessage // nil when absent or null
}

// parser reads the fields of one configuration and keeps the first error.
type parser struct {
	fields map[string]json.RawMessage
	err    error
}

// Parse parses a network configuration and ignores unknown fields. With an error the Config
// is still usable: invalid fields have their defaults, so that DEL never depends on them.
func Parse(stdin []byte) (Config, error) {
	cfg := Config{
		Socket: cniv1.DefaultSocket, Timeout: defaultTimeout, SpoolDir: cniv1.DefaultSpoolDir, NetnsDir: cniv1.DefaultNetnsDir,
		StateDir: cniv1.DefaultStateDir, BypassNamespaces: cniv1.DefaultBypass(),
	}
	p := parser{}
	if err := json.Unmarshal(stdin, &p.fields); err != nil {
		return cfg, types.NewError(types.ErrDecodingFailure, "network configuration is not a JSON object: fix the conflist", err.Error())
	}
	decodeField(&p, "cniVersion", "a version such as \"1.1.0\"", &cfg.CNIVersion, func(string) bool { return true })
	decodeField(&p, "name", "the network's name", &cfg.Name, func(s string) bool { return s != "" })
	decodeField(&p, "socket", fmt.Sprintf("an absolute path of at most %d bytes, default %s", maxSocketPath, cniv1.DefaultSocket),
		&cfg.Socket, func(s string) bool { return strings.HasPrefix(s, "/") && len(s) <= maxSocketPath })
	isDir := func(s string) bool { return strings.HasPrefix(s, "/") && len(s) <= maxPath }
	decodeField(&p, "spoolDir", "an absolute path, default "+cniv1.DefaultSpoolDir, &cfg.SpoolDir, isDir)
	decodeField(&p, "netnsDir", "an absolute path, default "+cniv1.DefaultNetnsDir, &cfg.NetnsDir, isDir)
	decodeField(&p, "stateDir", "an absolute path, default "+cniv1.DefaultStateDir, &cfg.StateDir, isDir)
	seconds := int64(defaultTimeout / time.Second)
	decodeField(&p, "timeoutSeconds", "a whole number of seconds, 1-60, default 5",
		&seconds, func(n int64) bool { return n >= 1 && n <= int64(maxTimeout/time.Second) })
	cfg.Timeout = time.Duration(seconds) * time.Second
	decodeField(&p, "bypassNamespaces", `a list of namespaces, default ["`+strings.Join(cniv1.DefaultBypass(), `","`)+`"]`,
		&cfg.BypassNamespaces, func([]string) bool { return true })
	decodeField(&p, "reportStatus", "true or false, default false", &cfg.ReportStatus, func(bool) bool { return true })
	decodeField(&p, ownedlist.OriginKey, "what the registrar wrote, or remove the key", &cfg.Origin, func(o ownedlist.Origin) bool { return isDir(o.List) && isDir(o.Source) })
	var runtime map[string]json.RawMessage
	decodeField(&p, "runtimeConfig", "an object", &runtime, func(map[string]json.RawMessage) bool { return true })
	p.parseAnnotations(&cfg, runtime[cniv1.CapabilityAnnotations])
	p.parseDNS(&cfg, runtime[cniv1.CapabilityDNS])
	p.parseAttachments(&cfg)
	if raw := p.fields["prevResult"]; !isNull(raw) {
		cfg.prevResult = raw
	}
	return cfg, p.err
}

// decodeField parses one field into *to if it is present and valid. Otherwise *to stays as it
// is, and the error contains want, a description of valid values.
func decodeField[T any](p *parser, key, want string, to *T, valid func(T) bool) {
	raw := p.fields[key]
	if isNull(raw) {
		return
	}
	var value T
	if err := json.Unmarshal(raw, &value); err != nil || !valid(value) {
		p.rejectField(key, raw, want)
		return
	}
	*to = value
}

// rejectField records the first invalid field as CNI error 7.
func (p *parser) rejectField(key string, raw json.RawMessage, want string) {
	if p.err != nil {
		return
	}
	text := string(raw)
	if compact := new(bytes.Buffer); json.Compact(compact, raw) == nil {
		text = compact.String()
	}
	if len(text) > 40 {
		text = text[:40] + "..."
	}
	p.err = types.NewError(types.ErrInvalidNetworkConfig, fmt.Sprintf("conflist key %s=%s is not valid: write %s", key, text, want), "")
}

// parseAnnotations parses the capability, which must be an object of strings.
func (p *parser) parseAnnotations(cfg *Config, raw json.RawMessage) {
	if isNull(raw) {
		return
	}
	if err := json.Unmarshal(raw, &cfg.Annotations); err != nil {
		cfg.Annotations = nil
		p.rejectField("runtimeConfig/"+cniv1.CapabilityAnnotations, raw, "an object of strings (set by the runtime)")
		return
	}
	cfg.AnnotationsKnown = true
}

// parseAttachments parses GC's live attachments under either key. With both keys, an attachment in
// either list is live and must not be removed.
func (p *parser) parseAttachments(cfg *Config) {
	for _, key := range attachmentKeys() {
		raw := p.fields[key]
		if isNull(raw) {
			continue
		}
		var list []types.GCAttachment
		if err := json.Unmarshal(raw, &list); err != nil {
			p.rejectField(key, raw, `a list of {"containerID", "ifname"} (set by the runtime)`)
			cfg.Live, cfg.LiveKnown = nil, false
			return
		}
		cfg.Live = append(cfg.Live, list...)
		cfg.LiveKnown = true
	}
}

func isNull(raw json.RawMessage) bool {
	return len(raw) == 0 || string(bytes.TrimSpace(raw)) == "null"
}
