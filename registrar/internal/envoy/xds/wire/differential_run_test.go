package wire_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// pattern is what both sides write, so that a reader notices lost, repeated and reordered bytes.
var pattern = func() []byte {
	out := make([]byte, patternChunk+patternPeriod)
	for i := range out {
		out[i] = byte(i % patternPeriod)
	}
	return out
}()

const patternPeriod, patternChunk = 251, 64 << 10

// stop is how a reading step stopped.
type stop string

const (
	gotAll     stop = "ok"
	gotEOF     stop = "EOF"
	gotLast    stop = "EOF with Connection: close"
	gotError   stop = "error" // a reset, or an incomplete HTTP message
	gotRefusal stop = "502 or 503 with a reason"
	gotPipe    stop = "broken pipe" // a write failed, but the stream was not reset before its EOF
	gotNoPort  stop = "connection refused"
	gotCorrupt stop = "corrupt"
	gotTimeout stop = "timeout"
	// gotNoStream is followed by the error of doOpen.
	gotNoStream stop = "no stream: "
)

// isFatal reports whether no documented difference allows the outcome.
func (o stop) isFatal() bool { return o == gotCorrupt || o.endsScript() }

func (o stop) endsScript() bool {
	return o == gotTimeout || strings.HasPrefix(string(o), string(gotNoStream))
}

// observation is the result of a reading step.
type observation struct {
	step    step
	index   int // of the step
	bytes   int
	outcome stop
}

// actor runs the steps of one side. Writes and closes run in order in the background.
type actor struct {
	*end
	peer          *actor
	isStream      bool
	awaitKill     func()
	queue         chan func()
	written, read int
	// wasReset is set when a read or write has returned ECONNRESET, which the kernel reports only once.
	wasReset  atomic.Bool
	hasClosed atomic.Bool
}

func (a *actor) noteReset(err error) {
	if a.isStream && errors.Is(err, syscall.ECONNRESET) {
		a.wasReset.Store(true)
	}
}

func (a *actor) write(size int) error {
	for size > 0 {
		n, err := a.Write(pattern[a.written%patternPeriod:][:min(size, patternChunk)])
		if a.written, size = a.written+n, size-n; err != nil {
			a.noteReset(err)
			return err
		}
	}
	return nil
}

func (a *actor) flood() {
	_ = a.write(math.MaxInt)
}

// chat writes size bytes in messages of up to 200 bytes.
func (a *actor) chat(size int) {
	for last := a.written + size; a.written < last; {
		if a.write(min(last-a.written, 1+a.written*7%200)) != nil {
			return
		}
	}
}

// fill writes until the buffers on the way are full.
func (a *actor) fill() {
	for before := -1; a.written > before; {
		before = a.written
		_ = a.conn.SetWriteDeadline(time.Now().Add(300 * time.Millisecond))
		a.flood()
	}
}

func (a *actor) poke() {
	for a.write(1) == nil {
		time.Sleep(10 * time.Millisecond)
	}
}

// sendUrgent sends the next byte as urgent data, which the peer reads like any other byte.
func (a *actor) sendUrgent() {
	tryOnSocket(a.peer.conn, func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_OOBINLINE, 1) })
	tryOnSocket(a.conn, func(fd int) error { return unix.Send(fd, pattern[a.written%patternPeriod:][:1], unix.MSG_OOB) })
}

// tryOnSocket ignores errors, because a later step observes their effect.
func tryOnSocket(c *net.TCPConn, f func(fd int) error) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = f(int(fd)) })
	}
}

// trail keeps all buffers full until the peer has closed, so that the end of the stream waits in them during a pause.
func (a *actor) trail(ctx context.Context) (total int, _ stop) {
	for ; !a.peer.hasClosed.Load(); time.Sleep(time.Millisecond) {
		n, outcome := a.readUpTo(patternChunk)
		if total += n; outcome != gotAll {
			return total, outcome
		}
	}
	_ = passTimeouts(ctx)
	n, outcome := a.readUpTo(0)
	return total + n, outcome
}

// awaitQueue waits for the background steps.
func (a *actor) awaitQueue() {
	done := make(chan struct{})
	a.queue <- func() { close(done) }
	<-done
}

// readUpTo reads limit bytes, or until an error if limit is 0.
func (a *actor) readUpTo(limit int) (int, stop) {
	total := 0
	for buffer := make([]byte, patternChunk); limit == 0 || total < limit; {
		if limit > 0 {
			buffer = buffer[:min(len(buffer), limit-total)]
		}
		n, err := a.Read(buffer)
		if !bytes.Equal(buffer[:n], pattern[a.read%patternPeriod:][:n]) {
			return total, gotCorrupt
		}
		a.read, total = a.read+n, total+n
		a.noteReset(err)
		switch {
		case err == nil || limit > 0 && total == limit:
		case a.wasReset.Load():
			return total, gotError
		case err == io.EOF: //nolint:errorlint // a wrapped EOF is an incomplete message
			return total, gotEOF
		case errors.Is(err, errLastResponse):
			return total, gotLast
		case errors.Is(err, errRefusal):
			return total, gotRefusal
		case errors.Is(err, errOtherStatus):
			return total, gotCorrupt
		default:
			return total, gotError
		}
	}
	return total, gotAll
}

// awaitSettled waits until the peer's kernel has all that was written, and unread bytes have arrived. It
// returns early if the connection has closed.
func awaitSettled(ctx context.Context, c *net.TCPConn, unread int) {
	raw, err := c.SyscallConn()
	for settled := false; err == nil && !settled && ctx.Err() == nil; time.Sleep(time.Millisecond) {
		err = raw.Control(func(fd uintptr) {
			out, _ := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ)
			in, _ := unix.IoctlGetInt(int(fd), unix.SIOCINQ)
			info, err := unix.GetsockoptTCPInfo(int(fd), syscall.IPPROTO_TCP, unix.TCP_INFO)
			settled = err != nil || info.State == unix.BPF_TCP_CLOSE || out == 0 && (in >= unread || info.State == unix.BPF_TCP_CLOSE_WAIT)
		})
	}
}

// findBackgroundStep returns the function of a step that runs in the background, or nil.
func (a *actor) findBackgroundStep(ctx context.Context, st step) func() {
	closeBy := func(f func()) func() {
		return func() {
			f()
			a.hasClosed.Store(true)
		}
	}
	return map[action]func(){
		doWrite:  func() { _ = a.write(st.size) },
		doChat:   func() { a.chat(st.size) },
		doFlood:  a.flood,
		doFill:   a.fill,
		doUrgent: a.sendUrgent,
		doHangUp: func() { _ = a.conn.CloseWrite() },
		doSettle: func() { awaitSettled(ctx, a.conn, st.size) },
		doFinish: closeBy(a.finish),
		doClose:  closeBy(a.cancel),
		doDie:    closeBy(func() { _ = a.conn.Close() }),
		doReset:  closeBy(func() { _, _ = a.conn.SetLinger(0), a.conn.Close() }),
	}[st.action]
}

// runStep runs a step. The outcome is empty if the step observes nothing.
func (a *actor) runStep(ctx context.Context, st step) (count int, outcome stop) {
	switch st.action {
	case doPause:
		_ = passTimeouts(ctx)
	case doAwait:
		a.awaitQueue()
	case doKill:
		a.awaitKill()
	case doOpen:
		if err := a.open(); err != nil {
			return 0, gotNoStream + stop(err.Error())
		}
		return 0, gotAll
	case doRead, doDrain:
		return a.readUpTo(st.size)
	case doTrail:
		return a.trail(ctx)
	case doSalvage:
		_, outcome = a.readUpTo(0)
	case doProbe, doPoke:
		a.queue <- map[action]func(){doProbe: a.flood, doPoke: a.poke}[st.action]
		a.awaitQueue()
		if outcome = gotError; a.isStream && !a.wasReset.Load() {
			outcome = gotPipe
		}
	default:
		a.queue <- a.findBackgroundStep(ctx, st)
	}
	return 0, outcome
}

// runScripts runs the scripts on one connection, as far as it stays open, and returns the observations of each.
func (b *testbed) runScripts(ctx context.Context, scripts []script, r route) ([][]observation, error) {
	if !scripts[0].kind.isHTTP() {
		observed, err := b.runStream(ctx, scripts[0], r)
		return [][]observation{observed}, err
	}
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	var s *session
	out := make([][]observation, len(scripts))
	for i, sc := range scripts {
		var err error
		if i == 0 || out[i-1][len(out[i-1])-1].outcome != gotEOF {
			if s, err = b.dialSession(ctx, r, map[kind]uint16{http1Body: 8080, h2cBody: 8081, h2Body: 9090}[sc.kind]); err != nil {
				return nil, err
			}
		}
		done := make(chan struct{})
		client, server, err := s.openRequest(ctx, sc, done)
		if err != nil {
			close(done)
			return nil, err
		}
		context.AfterFunc(ctx, func() {
			if errors.Is(ctx.Err(), context.DeadlineExceeded) { // otherwise Envoy keeps it for the next request
				_ = server.conn.Close()
			}
		})
		stop := func() {}
		if i == len(scripts)-1 {
			stop = cancel
		}
		out[i] = runSteps(ctx, sc.steps, [2]*actor{{end: client}, {end: server}}, stop)
		close(done)
	}
	return out, nil
}

// runStream runs a script of raw TCP or of an upgraded connection.
func (b *testbed) runStream(ctx context.Context, sc script, r route) ([]observation, error) {
	number := uint16(8080)
	switch {
	case sc.refusal == callerDenied && r != directly:
		number = deniedPort
	case sc.refusal != "":
		number = closedPort
	case sc.kind == rawTCP:
		number = <-b.idlePorts
		defer func() { b.idlePorts <- number }()
	}
	accepted := b.accepted[b.findServer(r)][number]
	if len(accepted) > 0 {
		return nil, errors.Join(fmt.Errorf("port %d has accepted a connection that no script has opened", number), (<-accepted).Close())
	}
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	s, err := b.dialSession(ctx, r, number)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return []observation{{step: sc.steps[0], outcome: gotNoPort}}, nil
	case errors.Is(err, syscall.ECONNRESET): // before Go has noticed that connect succeeded
		return []observation{{step: sc.steps[0], outcome: gotError}}, nil
	case err != nil:
		return nil, err
	}
	var actors [2]*actor
	// Each stream starts elsewhere in the pattern, so that a reader notices another connection's bytes.
	offset := int(b.requests.Add(1))
	for who, e := range s.openStream(ctx, sc, accepted) {
		actors[who] = &actor{end: e, isStream: true, written: offset, read: offset, awaitKill: b.nodes.awaitKill}
	}
	actors[clientSide].peer, actors[serverSide].peer = actors[serverSide], actors[clientSide]
	return runSteps(ctx, sc.steps, actors, cancel), nil
}

// runSteps returns when all background steps have finished. stop interrupts blocked writes before that.
func runSteps(ctx context.Context, steps []step, actors [2]*actor, stop func()) (out []observation) {
	var background sync.WaitGroup
	defer background.Wait()
	for _, a := range actors {
		a.queue = make(chan func(), len(steps)+1)
		defer close(a.queue)
		background.Go(func() {
			for f := range a.queue {
				f()
			}
		})
	}
	for i, st := range steps {
		o := observation{step: st, index: i}
		if o.bytes, o.outcome = actors[st.side].runStep(ctx, st); ctx.Err() != nil {
			o.outcome = gotTimeout
		}
		if o.outcome != "" {
			out = append(out, o)
		}
		if o.outcome.endsScript() {
			break
		}
	}
	stop()
	return out
}
