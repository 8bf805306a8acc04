package wire_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// kind is what carries the bytes of a script.
type kind string

const (
	rawTCP    kind = "tcp"
	upgraded  kind = "upgrade"
	http1Body kind = "http1"
	h2cBody   kind = "h2c" // HTTP/2 to an http port
	h2Body    kind = "h2"
)

// isHTTP reports whether the bytes are the bodies of a request and its response.
func (k kind) isHTTP() bool { return k != rawTCP && k != upgraded }

type side int

const (
	clientSide side = iota
	serverSide
)

func (s side) other() side    { return 1 - s }
func (s side) String() string { return [...]string{"client", "server"}[s] }

// action is what one side does in a step. Only the reading actions observe something.
type action string

const (
	doWrite  action = "write"  // in the background, because it may block
	doChat   action = "chat"   // the same in small messages
	doFlood  action = "flood"  // write until that fails
	doFill   action = "fill"   // write until that blocks
	doUrgent action = "urgent" // write one byte as urgent data
	doPause  action = "pause"  // for longer than a second
	doFinish action = "finish" // half-close, or complete the HTTP message
	doClose  action = "close"  // close the connection, or cancel the HTTP/2 stream
	doSettle action = "settle" // wait until all is sent, and the step's size has arrived unread
	doDie    action = "die"    // close the connection, even with unread data
	doReset  action = "reset"
	doHangUp action = "hang up" // half-close the connection below an HTTP/1.1 request
	doAwait  action = "await"   // wait for the side's earlier steps
	doKill   action = "kill"    // wait until the test has killed an Envoy

	doOpen    action = "open"    // accept a stream, or read its 101 response
	doRead    action = "read"    // the step's size
	doDrain   action = "drain"   // read until that fails
	doTrail   action = "trail"   // drain, but read slowly until the other side has closed, and then pause
	doSalvage action = "salvage" // drain, but do not count the bytes, because a reset discards some
	doProbe   action = "probe"   // write until that fails
	doPoke    action = "poke"    // the same with single bytes
)

type step struct {
	side   side
	action action
	size   int
}

func (s step) String() string { return fmt.Sprintf("%s %s %d", s.side, s.action, s.size) }

// framing is how an HTTP/1.1 message marks its end.
type framing string

const (
	byChunks framing = "chunks"
	byLength framing = "length" // doFinish writes the last byte
	byClose  framing = "close"  // with Connection: close
)

// script is one connection, or one HTTP request.
type script struct {
	kind    kind
	framing framing
	steps   []step
	refusal refusal
}

// refusal is why a raw TCP connection reaches no application.
type refusal string

const (
	nothingListens refusal = "nothing listens"
	callerDenied   refusal = "caller denied"
)

// hasAction reports whether the side has one of the actions.
func (s script) hasAction(who side, actions ...action) bool {
	return slices.ContainsFunc(s.steps, func(st step) bool { return st.side == who && slices.Contains(actions, st.action) })
}

// countWritten returns how many bytes the side's doWrite steps have.
func (s script) countWritten(who side) (n int) {
	for _, st := range s.steps {
		if st.side == who && st.action == doWrite {
			n += st.size
		}
	}
	return n
}

// generator builds a script whose result on a direct connection does not depend on timing.
type generator struct {
	script
	random *rand.Rand
	// unread is the number of bytes that each side has written and the other side has not read.
	unread   [2]int
	finished [2]bool
	// maxWrite limits the large writes of a stream.
	maxWrite int
}

// generateRequests returns the scripts of one HTTP connection. The requests before the last one complete normally, so
// that the connection is reused.
func generateRequests(k kind, seed uint64) []script {
	random := rand.New(rand.NewPCG(seed, uint64(len(k))))
	count := 1 + random.IntN(3)
	var out []script
	for left := count - 1; left >= 0; left-- {
		g := generator{kind: k, framing: pickRandom(random, byChunks, byLength), random: random}
		g.addTraffic()
		if left > 0 {
			g.addCompletion()
		} else {
			g.addEnding()
		}
		out = append(out, g.script)
	}
	return out
}

func pickRandom[T any](random *rand.Rand, options ...T) T { return options[random.IntN(len(options))] }

func (g *generator) addStep(who side, a action, size int) {
	g.steps = append(g.steps, step{who, a, size})
}

func (g *generator) addWrite(who side, sizes ...int) {
	if size := pickRandom(g.random, sizes...); size > 0 && !g.finished[who] {
		g.addStep(who, doWrite, size)
		g.unread[who] += size
	}
}

func (g *generator) addLargeWrite(who side) {
	g.addWrite(who, 1, 100, 20<<10, 300<<10, 2<<20, 4<<20+g.random.IntN(16<<20))
}

// unblockServer lets the client catch up before the server reads. Go's HTTP/2 server sends no window
// updates on a stream while its response is blocked.
func (g *generator) unblockServer(reader side) {
	if reader == serverSide && (g.kind == h2Body || g.kind == h2cBody) {
		g.addRead(clientSide)
	}
}

func (g *generator) addRead(who side) {
	g.unblockServer(who)
	if size := g.unread[who.other()]; size > 0 {
		g.addStep(who, doRead, size)
		g.unread[who.other()] = 0
	}
}

func (g *generator) addFinish(who side) {
	if !g.finished[who] {
		g.addStep(who, doFinish, 0)
		g.finished[who] = true
	}
}

func (g *generator) addTraffic() {
	for range g.random.IntN(7) {
		switch who, n := pickRandom(g.random, clientSide, serverSide), g.random.IntN(12); {
		case n < 6:
			g.addLargeWrite(who)
		case n < 10:
			g.addRead(who)
		case n == 10:
			g.addStep(who, doPause, 0)
		case who == clientSide: // a complete response is an ending
			g.addFinish(who)
		}
	}
}

// addCompletion lets both sides finish, the client first, and read everything.
func (g *generator) addCompletion() {
	for _, who := range []side{clientSide, serverSide} {
		g.addLargeWrite(who)
		g.addFinish(who)
		g.addDrain(who.other())
	}
}

func (g *generator) addDrain(who side) {
	g.unblockServer(who)
	if g.random.IntN(4) == 0 {
		g.addStep(who, doPause, 0)
	}
	g.addStep(who, doDrain, 0)
}

func (g *generator) addEnding() {
	who := pickRandom(g.random, clientSide, serverSide)
	switch n := g.random.IntN(8); {
	case n == 0:
		if g.kind == http1Body {
			g.framing = byClose
		}
		g.addCompletion()
	case n == 1:
		g.addEarlyResponse()
	case n == 2 && g.kind == http1Body:
		g.addHangUp()
	case n == 3:
		g.addUnreadEarlyResponse()
	case n == 4 && g.kind == http1Body:
		g.addResetOfUnsized()
	default:
		g.addBrokenMessage(who)
	}
}

// addHangUp half-closes the connection after the request.
func (g *generator) addHangUp() {
	g.addFinish(clientSide)
	g.addDrain(serverSide)
	g.addRead(clientSide)
	g.addStep(clientSide, doHangUp, 0)
	g.addStep(clientSide, doAwait, 0)
	if g.random.IntN(3) == 0 {
		g.addStep(serverSide, doPause, 0)
	}
	g.addWrite(serverSide, 100)
	g.addFinish(serverSide)
	g.addStep(clientSide, doDrain, 0)
}

// addUnreadEarlyResponse completes a response that exceeds the client's window while the request is open and the client pauses.
func (g *generator) addUnreadEarlyResponse() {
	g.addWrite(serverSide, 4<<20+g.random.IntN(2<<20))
	g.addFinish(serverSide)
	g.addStep(clientSide, doPause, 0)
	g.addStep(clientSide, doDrain, 0)
}

// addResetOfUnsized resets the connection during a response that only a close would end.
func (g *generator) addResetOfUnsized() {
	g.framing = byClose
	g.addFinish(clientSide)
	g.addDrain(serverSide)
	g.addWrite(serverSide, 100, 20<<10)
	g.addRead(clientSide)
	g.addStep(serverSide, doReset, 0)
	g.addStep(clientSide, doDrain, 0)
}

// addEarlyResponse completes the response while the client may still be sending.
func (g *generator) addEarlyResponse() {
	if !g.finished[clientSide] && g.random.IntN(2) == 0 {
		g.addStep(clientSide, doFlood, 0)
	}
	g.addLargeWrite(serverSide)
	g.addFinish(serverSide)
	g.addDrain(clientSide)
}

// addBrokenMessage lets a side give up before its message is complete.
func (g *generator) addBrokenMessage(who side) {
	g.addRead(clientSide)
	g.addRead(serverSide)
	if g.finished[clientSide] {
		g.addStep(serverSide, doDrain, 0)
	}
	how := pickRandom(g.random, doClose, doDie, doReset)
	if who == serverSide && how != doReset {
		g.addWrite(who, 0, 100, 20<<10)
	}
	g.addStep(who, how, 0)
	if how != doClose {
		g.addStep(who, doAwait, 0)
	}
	if who == clientSide && g.finished[clientSide] {
		g.addStep(serverSide, doProbe, 0)
	} else {
		g.addDrain(who.other())
	}
}
