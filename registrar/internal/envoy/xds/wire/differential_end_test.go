package wire_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httputil"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
)

// end is one side of a script.
type end struct {
	io.Reader
	io.Writer
	conn *net.TCPConn
	// finish and cancel implement doFinish and doClose.
	finish, cancel func()
	// open implements doOpen. A server's other fields are set only then.
	open func() error
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

var (
	errRefusal     = errors.New("502 or 503 with a reason")
	errOtherStatus = errors.New("unexpected status")
	// errLastResponse replaces io.EOF after a response with Connection: close.
	errLastResponse = errors.New("last response of the connection")
)

// readResponse returns a reader of the body of the response that get waits for.
func readResponse(get func() (*http.Response, error)) io.Reader {
	get = sync.OnceValues(get) //nolint:bodyclose // it closes with its connection
	return readerFunc(func(p []byte) (int, error) {
		response, err := get() //nolint:bodyclose // it closes with its connection
		if err != nil {
			return 0, fmt.Errorf("no response: %w", err)
		}
		switch status := response.StatusCode; {
		case (status == http.StatusBadGateway || status == http.StatusServiceUnavailable) && response.Header.Get(resource.ReasonHeader) != "":
			return 0, errRefusal
		case status != http.StatusOK:
			return 0, errOtherStatus
		}
		n, err := response.Body.Read(p)
		if err == io.EOF && response.Close { //nolint:errorlint // readers return it unwrapped
			err = errLastResponse
		}
		return n, err
	})
}

func newStreamEnd(c *net.TCPConn, in io.Reader) *end {
	return &end{Reader: in, Writer: c, conn: c, finish: func() { _ = c.CloseWrite() }, cancel: func() { _ = c.Close() }}
}

// newTLSEnd returns the side of another product's proxy, which knows nothing of frames.
func newTLSEnd(c *tls.Conn) *end {
	conn := c.NetConn().(*net.TCPConn)
	return &end{Reader: c, Writer: c, conn: conn, finish: func() { _, _ = c.CloseWrite(), conn.CloseWrite() }, cancel: func() { _ = c.Close() }}
}

// newHTTP1End returns a side that sends an HTTP/1.1 message. It writes the head with the first bytes.
func newHTTP1End(c *net.TCPConn, in io.Reader, head string, s script, who side) *end {
	e := newStreamEnd(c, in)
	body, last := io.Writer(c), ""
	if s.framing == byClose {
		head += "Connection: close\r\n"
	}
	switch {
	case s.framing == byClose && who == serverSide:
	case s.framing == byLength && !s.hasAction(who, doFlood, doProbe):
		head += fmt.Sprintf("Content-Length: %d\r\n", s.countWritten(who)+1)
		last = string(pattern[s.countWritten(who)%patternPeriod:][:1])
	default:
		head += "Transfer-Encoding: chunked\r\n"
		body, last = httputil.NewChunkedWriter(c), "0\r\n\r\n"
	}
	writeHead := sync.OnceFunc(func() { _, _ = io.WriteString(c, head+"\r\n") })
	e.Writer = writerFunc(func(p []byte) (int, error) { writeHead(); return body.Write(p) })
	e.finish = func() {
		writeHead()
		if _, _ = io.WriteString(c, last); last == "" {
			_ = c.CloseWrite()
		}
	}
	return e
}

// expectation is how the server hands its side of a request to the script.
type expectation struct {
	script script
	server chan *end
	done   <-chan struct{}
}

func (b *testbed) takeExpectation(path string) *expectation {
	x, _ := b.expected.LoadAndDelete(path)
	out, _ := x.(*expectation)
	return out
}

func (b *testbed) serveHTTP1(c *net.TCPConn) {
	for in := bufio.NewReader(c); ; {
		request, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		x := b.takeExpectation(request.URL.Path)
		if x == nil || x.script.kind == upgraded && hasOwnHeader(request.Header) {
			return
		}
		if x.script.kind == upgraded {
			_, _ = io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			x.server <- newStreamEnd(c, in)
			<-x.done
			return
		}
		x.server <- newHTTP1End(c, request.Body, "HTTP/1.1 200 OK\r\n", x.script, serverSide)
		<-x.done
		if _, err := io.Copy(io.Discard, request.Body); err != nil {
			return
		}
	}
}

func (b *testbed) serveHTTP2(tb testing.TB, address string) {
	tb.Helper()
	type connKey struct{}
	server := &http.Server{Protocols: new(http.Protocols), ReadHeaderTimeout: waitTimeout}
	server.Protocols.SetUnencryptedHTTP2(true)
	server.ConnContext = func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) }
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x := b.takeExpectation(r.URL.Path)
		complete := make(chan bool, 1)
		// The handler must not return while the script writes, and runScripts waits for that.
		x.server <- &end{
			Reader: r.Body, conn: r.Context().Value(connKey{}).(*net.TCPConn),
			Writer: writerFunc(func(p []byte) (int, error) {
				if n, err := w.Write(p); err != nil {
					return n, err
				}
				return len(p), http.NewResponseController(w).Flush()
			}),
			finish: func() { complete <- true }, cancel: func() { complete <- false },
		}
		select {
		case ok := <-complete:
			if ok {
				return
			}
		case <-x.done:
		}
		panic(http.ErrAbortHandler)
	})
	l := b.server.Listen(tb, address)
	go func() { _ = server.Serve(l) }()
	tb.Cleanup(func() { _ = server.Close() })
}

// session is one connection of the client.
type session struct {
	*testbed
	route     route
	authority string
	conn      *net.TCPConn
	in        *bufio.Reader
	http2     *http.ClientConn
	// secured is set if the client is in another product's mesh.
	secured *tls.Conn
}

// dialSession connects to a port of the server.
func (b *testbed) dialSession(ctx context.Context, r route, number uint16) (*session, error) {
	c, err := b.nodes.findClient(r).DialContext(ctx, "tcp", b.addresses[destination{r, number}].String())
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = c.Close() })
	tcp, isOpen := c.(*net.TCPConn)
	if !isOpen {
		return nil, syscall.ECONNRESET
	}
	s := &session{testbed: b, route: r, authority: fmt.Sprintf("%s:%d", b.host, number), conn: tcp, in: bufio.NewReader(c)}
	switch {
	case r == onHTTPPort:
		_, err = io.WriteString(c, tlsHello)
	case r == fromForeignMesh:
		conf := b.nodes.foreignClient.Clone()
		conf.ServerName = b.nameExport(number)
		s.secured = tls.Client(c, conf)
		err = s.secured.HandshakeContext(ctx)
	case r == fromPeerMesh:
		s.authority = b.nameImport()
	case number == 8081 || number == 9090:
		transport := &http.Transport{Protocols: new(http.Protocols), DialContext: func(context.Context, string, string) (net.Conn, error) { return c, nil }}
		transport.Protocols.SetUnencryptedHTTP2(true)
		s.http2, err = transport.NewClientConn(ctx, "http", s.authority)
	}
	return s, err
}

func (s *session) expectRequest(sc script, done <-chan struct{}) (path string, x *expectation) {
	path = fmt.Sprint("/", s.requests.Add(1))
	x = &expectation{script: sc, server: make(chan *end, 1), done: done}
	s.expected.Store(path, x)
	return path, x
}

func (x *expectation) awaitServer(ctx context.Context) (*end, error) {
	select {
	case server := <-x.server:
		return server, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("the request did not arrive: %w", ctx.Err())
	}
}

func (s *session) readHead() (*http.Response, error) { return http.ReadResponse(s.in, nil) }

// openRequest starts an HTTP script. The server's side is valid until done is closed.
func (s *session) openRequest(ctx context.Context, sc script, done <-chan struct{}) (client, server *end, err error) {
	path, x := s.expectRequest(sc, done)
	if sc.kind == http1Body {
		client = newHTTP1End(s.conn, readResponse(s.readHead), fmt.Sprintf("POST %s HTTP/1.1\r\nHost: %s\r\n", path, s.authority), sc, clientSide)
		_, err = client.Write(nil)
	} else {
		client, err = s.openHTTP2(ctx, path)
	}
	if err != nil {
		return nil, nil, err
	}
	server, err = x.awaitServer(ctx)
	return client, server, err
}

// openStream returns both sides of a stream without waiting for anything, so that either side can act before the other one
// has seen the connection. accepted has the connections of a raw TCP port.
func (s *session) openStream(ctx context.Context, sc script, accepted <-chan net.Conn) [2]*end {
	client, server := newStreamEnd(s.conn, s.in), new(end)
	if s.secured != nil {
		client = newTLSEnd(s.secured)
	}
	client.open = func() error { return nil }
	accept := func(ctx context.Context) (*end, error) { return s.acceptStream(ctx, accepted) }
	if sc.kind == upgraded {
		path, x := s.expectRequest(sc, ctx.Done())
		_, _ = fmt.Fprintf(s.conn, "GET %s HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n", path, s.authority)
		client.open, accept = s.readSwitch, x.awaitServer
	}
	server.open = func() error {
		e, err := accept(ctx)
		if err == nil {
			*server = *e
			context.AfterFunc(ctx, func() { _ = e.conn.Close() })
		}
		return err
	}
	return [2]*end{client, server}
}

func (s *session) readSwitch() error {
	response, err := s.readHead() //nolint:bodyclose // it has none
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusSwitchingProtocols || hasOwnHeader(response.Header) {
		return fmt.Errorf("the response is %s with %v", response.Status, response.Header)
	}
	return nil
}

// hasOwnHeader reports whether a header by which the Envoys agree on frames has reached an application.
func hasOwnHeader(h http.Header) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(h)), func(name string) bool { return strings.HasPrefix(name, "X-Portolan-") })
}

func (s *session) acceptStream(ctx context.Context, accepted <-chan net.Conn) (_ *end, err error) {
	var c net.Conn
	select {
	case c = <-accepted:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	context.AfterFunc(ctx, func() { _ = c.Close() })
	switch s.route {
	case onHTTPPort:
		_, err = io.ReadFull(c, make([]byte, len(tlsHello)))
	case toForeignMesh:
		secured := tls.Server(c, s.nodes.foreignServer)
		return newTLSEnd(secured), secured.HandshakeContext(ctx)
	default:
	}
	return newStreamEnd(c.(*net.TCPConn), c), err
}

func (s *session) openHTTP2(ctx context.Context, path string) (*end, error) {
	ctx, cancel := context.WithCancel(ctx)
	body, upload := io.Pipe()
	context.AfterFunc(ctx, func() { upload.CloseWithError(ctx.Err()) })
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+s.authority+path, body)
	if err != nil {
		cancel()
		return nil, err
	}
	get := sync.OnceValues(func() (*http.Response, error) { return s.http2.RoundTrip(request) }) //nolint:bodyclose // it closes with ctx
	go func() { _, _ = get() }()                                                                 //nolint:bodyclose // it closes with ctx
	return &end{Reader: readResponse(get), Writer: upload, conn: s.conn, finish: func() { _ = upload.Close() }, cancel: cancel}, nil
}
