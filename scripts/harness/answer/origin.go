package answer

import (
	"fmt"
	"strconv"
)

// Origin is the server that responded. It is zero for a response that did not come from a pod, such as a local
// reply from Envoy.
type Origin struct {
	// Pod is the pod's name.
	Pod string `json:"pod"`
	// Container is the container's name, may be empty.
	Container string `json:"container,omitempty"`
	// Version is the version of the pod's program, may be empty.
	Version string `json:"version,omitempty"`
	// Port is the port that the server listens on.
	Port uint16 `json:"port"`
}

// String returns pod:port, or "" for the zero value.
func (o Origin) String() string {
	if o.Pod == "" {
		return ""
	}
	return fmt.Sprintf("%s:%d", o.Pod, o.Port)
}

// The headers that carry the origin in every HTTP and gRPC response.
const (
	headerPod       = "x-pod"
	headerContainer = "x-container"
	headerVersion   = "x-version"
	headerPort      = "x-port"
)

// Headers returns the origin as alternating header names and values.
func (o Origin) Headers() []string {
	return []string{headerPod, o.Pod, headerContainer, o.Container, headerVersion, o.Version, headerPort, strconv.Itoa(int(o.Port))}
}

// OriginOf reads the origin from response headers.
func OriginOf(header func(name string) string) Origin {
	port, _ := strconv.ParseUint(header(headerPort), 10, 16) // 0 if no pod responded
	return Origin{Pod: header(headerPod), Container: header(headerContainer), Version: header(headerVersion), Port: uint16(port)}
}

// Banner returns the line that a raw TCP server sends first.
func (o Origin) Banner() string {
	line := fmt.Sprintf("hello from %s port %d", o.Pod, o.Port)
	if o.Version != "" {
		line += " version " + o.Version
	}
	return line
}

// ParseBanner parses a line that Banner returned.
func ParseBanner(line string) (Origin, error) {
	var o Origin
	if n, err := fmt.Sscanf(line, "hello from %s port %d version %s", &o.Pod, &o.Port, &o.Version); n < 2 {
		return Origin{}, fmt.Errorf("banner %q: %w", line, err)
	}
	return o, nil
}

// Reach is the result of one call of `podserver reach`.
type Reach struct {
	// Origin is the server that responded. If none did, it is the zero value, and Error says why.
	Origin

	Error string `json:"error,omitempty"`
}
