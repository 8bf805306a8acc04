package explain

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
)

// Kind is a type of Kubernetes object, in the short form that kubectl accepts before a slash.
type Kind string

// The kinds of objects that can be a caller or a target.
const (
	KindPod         Kind = "pod"
	KindService     Kind = "svc"
	KindDeployment  Kind = "deploy"
	KindStatefulSet Kind = "sts"
	KindDaemonSet   Kind = "ds"
	KindReplicaSet  Kind = "rs"
	KindJob         Kind = "job"
)

// parseKind accepts kubectl's spellings of a kind, and returns "" for any other text.
func parseKind(text string) Kind {
	switch strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(text), ".apps"), ".batch") {
	case "po", "pod", "pods":
		return KindPod
	case "svc", "service", "services":
		return KindService
	case "deploy", "deployment", "deployments":
		return KindDeployment
	case "sts", "statefulset", "statefulsets":
		return KindStatefulSet
	case "ds", "daemonset", "daemonsets":
		return KindDaemonSet
	case "rs", "replicaset", "replicasets":
		return KindReplicaSet
	case "job", "jobs":
		return KindJob
	}
	return ""
}

// Reference is the target of a call as the user gave it, without credentials, path and query.
type Reference struct {
	// Scheme is in lowercase. It is empty unless the target is a URL.
	Scheme string
	// Kind is KindService for svc/name, KindPod for pod/name, and otherwise empty.
	Kind Kind
	// Host is a hostname, an object's name or an IP address.
	Host string
	// At most one of Port and PortName is set. Without both, the target's default port applies.
	Port     uint16
	PortName string
}

// maxHostLength is the length of the longest DNS name with its trailing dot.
const maxHostLength = 254

// errAmbiguousTarget quotes nothing, because any part of such a target may belong to a password.
var errAmbiguousTarget = errors.New("cannot find the host in the target: write only HOST:PORT, or a URL without credentials")

// ParseReference parses a URL, HOST[:PORT], svc/NAME[:PORT], pod/NAME[:PORT] or NAMESPACE/NAME[:PORT]. It is more
// lenient than net/url, because connection strings often are not valid URLs. Errors never quote credentials.
func ParseReference(text string) (Reference, error) {
	r, _, err := parseTarget(text)
	return r, err
}

// parseTarget is like ParseReference, but also returns the text after the port.
func parseTarget(text string) (r Reference, path string, err error) {
	rest := strings.TrimSpace(text)
	namespace := ""
	if scheme, after, ok := strings.Cut(rest, "://"); ok && consistsOf(scheme, "+-.:") {
		// jdbc:postgresql and postgresql+asyncpg both mean postgresql. A gRPC target has a third slash.
		r.Scheme, _, _ = strings.Cut(strings.TrimPrefix(strings.ToLower(scheme), "jdbc:"), "+")
		r.Scheme, _, _ = strings.Cut(r.Scheme, ":")
		rest = strings.TrimPrefix(after, "/")
	} else if first, after, ok := strings.Cut(rest, "/"); ok && after != "" && !strings.Contains(after, "@") {
		switch r.Kind = parseKind(first); {
		case r.Kind == KindService || r.Kind == KindPod:
			rest = after
		case r.Kind != "":
			return Reference{}, "", fmt.Errorf("a workload (%s) cannot be the target: specify its service or one of its pods", first)
		case consistsOf(first, "-"):
			namespace, rest = "."+first, after
		}
	}
	hostPort, err := cutAuthority(rest, r.Scheme)
	if err != nil {
		return Reference{}, "", err
	}
	if err := r.setHostPort(hostPort, namespace); err != nil {
		return Reference{}, "", err
	}
	if r.Port == 0 {
		r.Port = lookupScheme(r.Scheme).port
	}
	if i := strings.IndexAny(rest, "/?#;"); i >= 0 {
		path = rest[i:]
	}
	return r, path, nil
}

// cutAuthority returns the host and port at the start of text, without the user and the password.
func cutAuthority(text, scheme string) (string, error) {
	authority, path := text, ""
	if i := strings.IndexAny(text, "/?#;"); i >= 0 {
		authority, path = text[:i], text[i:]
	}
	at := strings.LastIndexByte(authority, '@')
	hostPort := authority[at+1:]
	if inner, ok := strings.CutPrefix(hostPort, "tcp("); ok { // a data source name of Go's MySQL driver
		hostPort = strings.TrimSuffix(inner, ")")
	}
	colon := strings.LastIndexByte(hostPort, ':')
	hasBadPort := colon > strings.LastIndexByte(hostPort, ']') && strings.Trim(hostPort[colon+1:], "0123456789") != ""
	// An @ after the authority usually means that a password has an unescaped character. Only HTTP paths often have one.
	isURL, isHTTP := scheme != "", strings.HasPrefix(scheme, "http")
	mayBePassword := at >= 0 || colon >= 0 && (!isHTTP || hasBadPort || strings.HasSuffix(hostPort, ":"))
	switch {
	case strings.ContainsAny(hostPort, "= \t"), !isURL && strings.ContainsAny(authority, "= \t"): // key=value pairs
		return "", errAmbiguousTarget
	case strings.Contains(path, "@") && mayBePassword:
		return "", errAmbiguousTarget
	case strings.Contains(hostPort, ","):
		return "", errors.New("the target has several hosts: explain one at a time")
	case isURL && hasBadPort: // or the URL lacks the host, and this is the password
		return "", errors.New("the port in the URL is not a number: write HOST:NAME without a scheme for a named port")
	}
	return hostPort, nil
}

// setHostPort parses HOST[:PORT]. suffix is appended to a hostname.
func (r *Reference) setHostPort(text, suffix string) error {
	host, portText, hasPort := text, "", false
	if _, err := netip.ParseAddr(text); err != nil && !strings.HasSuffix(text, "]") {
		host, portText, hasPort = strings.CutLast(text, ":")
	}
	address, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(host, "["), "]"))
	switch r.Host = host + suffix; {
	case len(r.Host) > maxHostLength || len(portText) > maxHostLength:
		return fmt.Errorf("the target's name has %d characters: a hostname has at most %d", len(text+suffix), maxHostLength-1)
	case err == nil && address.Zone() == "" && r.Kind == "":
		r.Host = address.Unmap().String()
	case strings.Contains(host, ":"):
		return errAmbiguousTarget
	case !consistsOf(host, "-._") || strings.HasPrefix(host, "-"):
		return fmt.Errorf("%q is not a hostname or an IP address: write a name and a port, such as payments:9090", host)
	}
	if !hasPort {
		return nil
	}
	if consistsOf(portText, "-") && strings.Trim(portText, "-0123456789") != "" {
		r.PortName = strings.ToLower(portText)
		return nil
	}
	if r.Port, err = port.ParseNumber(portText); err != nil {
		return fmt.Errorf("%q: %w; write a name and a port, such as payments:9090", text, err)
	}
	return nil
}

// consistsOf reports whether text is not empty, and has only ASCII letters, digits and the given punctuation.
func consistsOf(text, punctuation string) bool {
	return text != "" && !strings.ContainsFunc(text, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune(punctuation, r)
	})
}

// String returns [KIND/]HOST[:PORT], without the scheme.
func (r Reference) String() string {
	text, number := r.Host, r.PortName
	if r.Port != 0 {
		number = strconv.Itoa(int(r.Port))
	}
	if number != "" {
		text = net.JoinHostPort(text, number)
	}
	if r.Kind != "" {
		text = string(r.Kind) + "/" + text
	}
	return text
}

// scheme is what a URL scheme says about a call.
type scheme struct {
	// port is 0 for plain HTTP too, because a mesh name without a port means its default port.
	port uint16
	// needsTCP is set if the client sends TLS, or a protocol other than HTTP.
	needsTCP bool
}

func lookupScheme(name string) scheme {
	number, ok := map[string]uint16{
		"https": 443, "wss": 443, "grpcs": 443, "tcp": 0, "tls": 0, "ssl": 0,
		"postgres": 5432, "postgresql": 5432, "mysql": 3306, "mariadb": 3306, "sqlserver": 1433, "mssql": 1433,
		"redis": 6379, "rediss": 6379, "valkey": 6379, "mongodb": 27017, "memcached": 11211, "cassandra": 9042,
		"bolt": 7687, "neo4j": 7687, "amqp": 5672, "amqps": 5671, "mqtt": 1883, "mqtts": 8883, "nats": 4222, "kafka": 9092,
		"ldap": 389, "ldaps": 636, "smtp": 25, "smtps": 465, "ssh": 22, "sftp": 22, "ftp": 21,
	}[name]
	if name == "dns" { // gRPC's resolver
		return scheme{port: 443}
	}
	return scheme{port: number, needsTCP: ok}
}
