package wire_test

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// wholeExchange is an HTTP/1 request that its client sends in one write, and its response. Unlike a script, it varies the heads, and
// can end before the server has seen it.
type wholeExchange struct {
	isHTTP10, offersUpgrade bool
	request, response       wholeMessage
	// clientEnd follows the request, and is doAwait for nothing. serverEnd cuts the response, unless it is doFinish.
	clientEnd, serverEnd action
}

type wholeMessage struct {
	framing framing
	size    int
	// types is how often it has the same Content-Type.
	types int
}

func generateExchange(seed uint64) wholeExchange {
	random := rand.New(rand.NewPCG(seed, 0))
	generate := func(framings ...framing) wholeMessage {
		return wholeMessage{pickRandom(random, framings...), pickRandom(random, 1, 100, 20<<10), pickRandom(random, 1, 1, 2, 3)}
	}
	x := wholeExchange{
		isHTTP10: random.IntN(3) == 0, request: generate(byLength, byChunks), response: generate(byLength, byChunks, byClose),
		clientEnd: pickRandom(random, doAwait, doAwait, doHangUp, doClose, doReset), serverEnd: pickRandom(random, doFinish, doFinish, doDie, doReset),
	}
	if x.isHTTP10 {
		x.request.framing, x.response.framing = byLength, pickRandom(random, byLength, byClose)
	}
	x.offersUpgrade = !x.isHTTP10 && x.clientEnd == doAwait && random.IntN(3) == 0
	return x
}

// format returns the message's headers and its body, and separately the bytes that complete it.
func (m wholeMessage) format() (text, last string) {
	head, body := strings.Repeat("Content-Type: a/b\r\n", m.types), string(pattern[:m.size])
	switch m.framing {
	case byLength:
		return fmt.Sprintf("%sContent-Length: %d\r\n\r\n%s", head, m.size+1, body), "."
	case byChunks:
		return fmt.Sprintf("%sTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n", head, m.size, body), "0\r\n\r\n"
	default:
		return head + "Connection: close\r\n\r\n" + body, ""
	}
}

// describeMessage reads the rest of a message, of which begun bytes have been read.
func describeMessage(h http.Header, begun int, rest io.Reader) string {
	n, err := io.Copy(io.Discard, rest)
	return fmt.Sprintf("%v with %d bytes, complete: %t", slices.Compact(h["Content-Type"]), begun+int(n), err == nil)
}

// exchangeRun connects the two sides of one run of an exchange.
type exchangeRun struct {
	wholeExchange
	// received gets the description of the request. hasRead is closed when the client needs nothing more before the response's end.
	received chan string
	hasRead  chan struct{}
}

func serveExchanges(runs *sync.Map, c *net.TCPConn) {
	for in := bufio.NewReader(c); ; {
		request, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		value, _ := runs.Load(request.URL.Path)
		x := value.(exchangeRun)
		x.received <- describeMessage(request.Header, 0, request.Body)
		text, last := x.response.format()
		_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\n"+text)
		<-x.hasRead
		if x.serverEnd == doFinish && last != "" {
			_, _ = io.WriteString(c, last)
			continue
		}
		if x.serverEnd == doReset {
			_ = c.SetLinger(0)
		}
		_ = c.Close()
	}
}

// call sends the request, and describes the response.
func (x exchangeRun) call(p callPath, path string) string {
	p.Helper()
	finishReading := sync.OnceFunc(func() { close(x.hasRead) })
	defer finishReading()
	c, head := p.dial(), p.formatRequest("POST "+path, "")
	defer func() { _ = c.Close() }()
	if x.isHTTP10 {
		head = strings.Replace(head, "HTTP/1.1", "HTTP/1.0", 1)
	} else if x.offersUpgrade {
		head += "Connection: Upgrade\r\nUpgrade: tcp\r\n"
	}
	text, last := x.request.format()
	c.send(head + text + last)
	switch x.clientEnd {
	case doHangUp:
		_ = c.CloseWrite()
	case doReset:
		awaitSettled(p.Context(), c.TCPConn, 0)
		_ = c.SetLinger(0)
		return "unread"
	case doClose:
		return "unread"
	default:
	}
	response, err := http.ReadResponse(c.in, nil) //nolint:bodyclose // it closes with its connection
	if err != nil {
		return err.Error()
	} else if response.StatusCode != http.StatusOK {
		return response.Status
	}
	n, _ := io.ReadFull(response.Body, make([]byte, x.response.size))
	finishReading()
	return describeMessage(response.Header, n, response.Body)
}

// exchangeResult is what the two sides of an exchange have seen.
type exchangeResult struct {
	request, response string
	duration          time.Duration
}

func (x wholeExchange) run(p callPath, runs *sync.Map, path string) exchangeResult {
	p.Helper()
	run, start := exchangeRun{x, make(chan string, 1), make(chan struct{})}, time.Now()
	runs.Store(path, run)
	result := exchangeResult{response: run.call(p, path), duration: time.Since(start)}
	if !strings.HasPrefix(result.response, "501") {
		result.request = receive(p, fmt.Sprintf("the request %s, %+v", path, x), run.received)
	}
	return result
}

// permits reports whether the manual permits the mesh's result. A busy machine can make any response take a second.
func (x wholeExchange) permits(direct, meshed exchangeResult) bool {
	if x.offersUpgrade && strings.HasPrefix(meshed.response, "501") {
		return true
	}
	isCanceled := x.clientEnd == doHangUp && meshed.duration >= time.Second && !strings.HasSuffix(meshed.response, "complete: true")
	return meshed.request == direct.request && (meshed.response == direct.response || isCanceled)
}

// Generated exchanges have the same results at both ends with and without the mesh, except that an upgrade with a body is refused,
// and that a half-closed client's response is canceled after a second.
func TestWireDifferentialExchanges(t *testing.T) {
	t.Parallel()
	seeds := uint64(2000)
	if testing.Short() {
		seeds = 100
	}
	forEachCallPath(t, listCallRoutes(), func(meshed callPath) {
		runs, direct := new(sync.Map), meshed
		direct.client, direct.address = meshed.server, "127.0.0.1:8080"
		meshed.server.ServeTCP(meshed, ":8080", func(c *net.TCPConn) { serveExchanges(runs, c) })
		for seed := range seeds {
			x := generateExchange(seed)
			want, got := x.run(direct, runs, fmt.Sprint("/", seed, "/direct")), x.run(meshed, runs, fmt.Sprint("/", seed, "/meshed"))
			if !x.permits(want, got) {
				meshed.Errorf("seed %d, %+v:\ndirectly: %+v\nmeshed:   %+v", seed, x, want, got)
			} else if !x.offersUpgrade && got.response != want.response {
				meshed.Logf("seed %d was canceled after %v", seed, got.duration)
			}
		}
	})
}
