package kubectlplugin

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
)

// replayKubectl passes its arguments to a replayCluster, which responds with a line for the exit status and then the output.
const replayKubectl = `exec bash -c 'exec 3<>/dev/tcp/%s; printf "%%s\0" $# "$@" >&3; read -r status <&3
[ "$status" = 0 ] && exec cat <&3; cat <&3 >&2; exit 1' kubectl "$@"`

// replayCluster answers the plugin's runs of kubectl for a generated mesh, and counts what a real cluster would have sent.
type replayCluster struct {
	replayMesh

	// program stands in for kubectl.
	program string
	objects map[string][]replayObject // by resource
	tap     net.Addr

	// requests go to the API server. apiBytes are the objects in its responses, as uncompressed JSON, and nodeBytes is the output
	// of the registrars.
	requests, apiBytes, nodeBytes, execs atomic.Int64
}

// startReplay serves a mesh until the test ends.
func startReplay(tb testing.TB, mesh replayMesh) *replayCluster {
	tb.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	tap := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Portolan-Tap", "1")
		_, _ = io.WriteString(w, `{"share":1}`+"\n"+`{"end":"the pod has terminated, or left the mesh"}`)
	}))
	mesh.rounds = make([]atomic.Uint64, mesh.nodes)
	c := &replayCluster{replayMesh: mesh, objects: mesh.buildObjects(), tap: tap.Listener.Addr()}
	c.program = writeKubectl(tb, fmt.Sprintf(replayKubectl, strings.Replace(listener.Addr().String(), ":", "/", 1)))
	var served sync.WaitGroup
	served.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			served.Go(func() { c.serve(conn) })
		}
	})
	tb.Cleanup(func() {
		_ = listener.Close()
		served.Wait()
		tap.Close()
	})
	return c
}

func (c *replayCluster) serve(conn net.Conn) {
	defer conn.Close()
	in := bufio.NewReader(conn)
	next := func() string {
		word, _ := in.ReadString(0)
		return strings.TrimSuffix(word, "\x00")
	}
	count, _ := strconv.Atoi(next())
	args := make([]string, count)
	for i := range args {
		args[i] = next()
	}
	out, err := c.answer(args)
	if err != nil {
		fmt.Fprintf(conn, "1\n%v\n", err)
		return
	}
	_, _ = conn.Write(append([]byte("0\n"), out...))
	if args[0] == "port-forward" { // it runs until the plugin kills it
		_, _ = io.Copy(io.Discard, in)
	}
}

// replayQuery selects objects, as the path and the parameters of a request do.
type replayQuery struct{ resource, namespace, name, labels, fields string }

func (c *replayCluster) answer(args []string) ([]byte, error) {
	var q replayQuery
	f := pflag.NewFlagSet("kubectl", pflag.ContinueOnError)
	f.ParseErrorsAllowlist.UnknownFlags = true
	f.StringVarP(&q.namespace, "namespace", "n", "", "")
	f.StringVarP(&q.labels, "selector", "l", "", "")
	f.StringVar(&q.fields, "field-selector", "", "")
	raw, format := f.String("raw", "", ""), f.StringP("output", "o", "", "")
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	switch f.Arg(0) {
	case "config":
		return []byte("shop"), nil
	case "get":
		if *raw != "" {
			return c.getRaw(*raw)
		}
		kind, name, _ := strings.Cut(f.Arg(1), "/")
		q.name = cmp.Or(name, f.Arg(2))
		q.resource = cmp.Or(map[string]string{"deploy": "deployments", "svc": "services"}[kind], strings.TrimSuffix(kind, "s")+"s")
		return c.get(q, *format)
	}
	// For the other commands, kubectl gets the pod first.
	q.resource, q.name = "pods", strings.TrimPrefix(f.Arg(1), "pod/")
	if _, err := c.get(q, "name"); err != nil {
		return nil, err
	}
	c.requests.Add(1)
	switch f.Arg(0) {
	case "exec":
		node, _ := strconv.Atoi(strings.TrimPrefix(q.name, "portolan-registrar-"))
		out, err := c.runRegistrar(node, f.Args()[f.ArgsLenAtDash()+1:])
		c.execs.Add(1)
		c.nodeBytes.Add(int64(len(out)))
		return out, err
	case "port-forward":
		return fmt.Appendf(nil, "Forwarding from %s -> 15006\n", c.tap), nil
	case "logs", "patch":
		return nil, nil
	}
	return nil, fmt.Errorf("unexpected: %q", args)
}

func (c *replayCluster) selectObjects(q replayQuery) (found []replayObject, err error) {
	byLabel, labelErr := labels.Parse(q.labels)
	byField, fieldErr := fields.ParseSelector(q.fields)
	if err := errors.Join(labelErr, fieldErr); err != nil {
		return nil, err
	}
	for _, o := range c.objects[q.resource] {
		if (q.name == "" || o.name == q.name) && (q.namespace == "" || o.namespace == "" || o.namespace == q.namespace) && byLabel.Matches(o.labels) && byField.Matches(o) {
			found = append(found, o)
		}
	}
	return found, nil
}

// encodeList returns one response of the API server, and counts it.
func (c *replayCluster) encodeList(objects []replayObject, next string) []byte {
	out := fmt.Appendf(nil, `{"metadata":{"continue":%q},"items":[`, next)
	for _, o := range objects {
		out = append(append(out, o.encode()...), ',')
	}
	out = append(bytes.TrimSuffix(out, []byte(",")), "]}"...)
	c.requests.Add(1)
	c.apiBytes.Add(int64(len(out)))
	return out
}

// get is like `kubectl get`, which downloads whole objects for every format.
func (c *replayCluster) get(q replayQuery, format string) (out []byte, err error) {
	found, err := c.selectObjects(q)
	if err != nil {
		return nil, err
	}
	list := c.encodeList(found, "")
	c.requests.Add(int64(max(len(found)-1, 0) / 500)) // the further pages
	switch {
	case q.name != "" && len(found) == 0:
		return nil, fmt.Errorf("Error from server (NotFound): %s %q not found", q.resource, q.name) // kubectl's words
	case format == "json" && q.name != "":
		return []byte(found[0].encode()), nil
	case format == "json":
		return list, nil
	}
	for _, o := range found {
		switch {
		case format == "name":
			out = fmt.Appendf(out, "pod/%s\n", o.name)
		case q.resource == "nodes" && q.name != "":
			out = []byte("True")
		case q.resource == "nodes":
			out = fmt.Appendf(out, "%s True\n", o.name)
		case q.name != "":
			out = fmt.Appendf(out, "%s/%s %s", o.namespace, o.name, o.node)
		default:
			out = fmt.Appendf(out, "%s %s\n", o.node, o.name)
		}
	}
	return out, nil
}

func (c *replayCluster) getRaw(path string) ([]byte, error) {
	u, err := url.Parse(path)
	if err != nil {
		return nil, err
	}
	parts, query := strings.Split(u.Path, "/"), u.Query()
	q := replayQuery{resource: parts[len(parts)-1], labels: query.Get("labelSelector"), fields: query.Get("fieldSelector")}
	if i := slices.Index(parts, "namespaces"); i >= 0 && i+2 < len(parts) {
		q.namespace = parts[i+1]
	}
	found, err := c.selectObjects(q)
	first, _ := strconv.Atoi(query.Get("continue"))
	limit, _ := strconv.Atoi(query.Get("limit"))
	if found = found[first:]; limit > 0 && len(found) > limit {
		return c.encodeList(found[:limit], strconv.Itoa(first+limit)), err
	}
	return c.encodeList(found, ""), err
}
