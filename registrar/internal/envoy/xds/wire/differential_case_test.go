package wire_test

import "math/rand/v2"

// streamCase is a way in which one side ends a stream of raw TCP or an upgraded connection.
type streamCase struct {
	name string
	add  func(g *generator, who side)
	// isImmediate is set if the case opens the stream itself, without any traffic before.
	isImmediate bool
	// isLong is set if the case must fill all buffers.
	isLong bool
}

func listStreamCases() []streamCase {
	return []streamCase{
		{name: "close", add: (*generator).addClose},
		{name: "close far ahead", add: (*generator).addCloseFarAhead, isLong: true},
		{name: "close before a stall", add: (*generator).addCloseBeforeStall, isLong: true},
		{name: "write after close", add: (*generator).addWriteAfterClose},
		{name: "half-close", add: (*generator).addHalfClose},
		{name: "both half-close", add: (*generator).addBothHalfCloses},
		{name: "reset", add: (*generator).addReset},
		{name: "reset far ahead", add: (*generator).addResetFarAhead, isLong: true},
		{name: "reset during a write", add: (*generator).addResetDuringWrite, isLong: true},
		{name: "reset after EOF", add: (*generator).addResetAfterEOF},
		{name: "reset after half-close", add: (*generator).addResetAfterHalfClose},
		{name: "reset while blocked", add: (*generator).addResetWhileBlocked, isLong: true},
		{name: "close with unread data", add: (*generator).addCloseUnread},
		{name: "early answer", add: (*generator).addEarlyAnswer},
		{name: "urgent data", add: (*generator).addUrgentData},
		{name: "immediate close", add: (*generator).addImmediateClose, isImmediate: true},
		{name: "immediate half-close", add: (*generator).addImmediateHalfClose, isImmediate: true},
		{name: "immediate reset", add: (*generator).addImmediateReset, isImmediate: true},
	}
}

func newStreamGenerator(k kind, seed uint64, maxWrite int) *generator {
	return &generator{kind: k, random: rand.New(rand.NewPCG(seed, uint64(len(k)))), maxWrite: maxWrite}
}

// generateStream returns a script with random traffic, which who then ends as the case says.
func (g *generator) generateStream(c streamCase, who side) script {
	if !c.isImmediate {
		g.addOpen()
		g.addStreamTraffic()
	}
	c.add(g, who)
	return g.script
}

func (g *generator) addOpen() {
	g.addStep(serverSide, doOpen, 0)
	g.addStep(clientSide, doOpen, 0)
}

// addStreamTraffic leaves nothing unread.
func (g *generator) addStreamTraffic() {
	for range g.random.IntN(5) {
		switch who, n := pickRandom(g.random, clientSide, serverSide), g.random.IntN(12); {
		case n < 4:
			g.addWrite(who, 1, 100, 20<<10, 300<<10, g.maxWrite/16)
		case n < 6:
			size := 1 + g.random.IntN(20<<10)
			g.addStep(who, doChat, size)
			g.unread[who] += size
		case n < 8:
			g.addRead(who)
		case n < 11: // each message must arrive without the next one
			for range 5 {
				g.addWrite(who, 1, 3, 4, 5, 100)
				who = who.other()
				g.addRead(who)
			}
		default:
			g.addStep(who, doPause, 0)
		}
	}
	g.addRead(clientSide)
	g.addRead(serverSide)
}

func (g *generator) addLastWrite(who side) {
	g.addWrite(who, 0, 1, 16<<10, 46_260, 64<<10, g.maxWrite/16, 1+g.random.IntN(g.maxWrite))
}

// addShortWrite writes what the other side's kernel accepts while its application reads nothing.
func (g *generator) addShortWrite(who side) { g.addWrite(who, 0, 1, 100, 20<<10) }

// addLongWrite writes more than the buffers on the way usually hold.
func (g *generator) addLongWrite(who side) {
	g.addWrite(who, g.maxWrite-g.random.IntN(g.maxWrite/3))
}

// addSettledReset resets the connection when that discards nothing at the writer.
func (g *generator) addSettledReset(who side) {
	g.addStep(who, doSettle, 0)
	g.addStep(who, doReset, 0)
}

func (g *generator) addClose(who side) {
	g.addLastWrite(who)
	g.addStep(who, doClose, 0)
	g.addDrain(who.other())
}

func (g *generator) addCloseFarAhead(who side) {
	g.addLongWrite(who)
	g.addStep(who, doClose, 0)
	g.addStep(who.other(), doTrail, 0)
}

// addCloseBeforeStall stops the reader at a random distance from the end, which then waits in one of the buffers on the way.
func (g *generator) addCloseBeforeStall(who side) {
	g.addLongWrite(who)
	g.addStep(who, doClose, 0)
	g.addStep(who.other(), doRead, g.unread[who]-g.random.IntN(g.maxWrite/2))
	g.addStep(who.other(), doPause, 0)
	g.addStep(who.other(), doDrain, 0)
}

func (g *generator) addWriteAfterClose(who side) {
	g.addShortWrite(who)
	g.addStep(who, doClose, 0)
	g.addDrain(who.other())
	g.addStep(who.other(), doPoke, 0)
}

func (g *generator) addHalfClose(who side) {
	g.addLastWrite(who)
	g.addFinish(who)
	g.addDrain(who.other())
	g.addClose(who.other())
}

func (g *generator) addBothHalfCloses(who side) {
	for _, writer := range []side{who, who.other()} {
		g.addLastWrite(writer)
		g.addFinish(writer)
	}
	g.addDrain(who)
	g.addDrain(who.other())
}

func (g *generator) addReset(who side) {
	g.addShortWrite(who)
	g.addSettledReset(who)
	g.addDrain(who.other())
	g.addStep(who.other(), doPoke, 0)
}

func (g *generator) addResetFarAhead(who side) {
	g.addWrite(who, g.maxWrite/4)
	g.addSettledReset(who)
	g.addStep(who.other(), doTrail, 0)
}

func (g *generator) addResetDuringWrite(who side) {
	g.addWrite(who, g.maxWrite/2)
	g.addStep(who, doReset, 0)
	g.addStep(who.other(), doSalvage, 0)
}

// addResetAfterEOF resets a connection whose other side has half-closed.
func (g *generator) addResetAfterEOF(who side) {
	g.addFinish(who.other())
	g.addStep(who, doDrain, 0)
	g.addShortWrite(who)
	g.addSettledReset(who)
	g.addDrain(who.other())
}

func (g *generator) addResetAfterHalfClose(who side) {
	g.addShortWrite(who)
	g.addFinish(who)
	g.addStep(who.other(), doDrain, 0)
	g.addStep(who, doReset, 0)
	g.addStep(who.other(), doPoke, 0)
}

// addResetWhileBlocked lets both sides write, and neither read.
func (g *generator) addResetWhileBlocked(who side) {
	g.addStep(who.other(), doFlood, 0)
	g.addStep(who, doFill, 0)
	g.addStep(who, doReset, 0)
	g.addStep(who.other(), doProbe, 0)
}

func (g *generator) addCloseUnread(who side) {
	g.addWrite(who.other(), 1, 1000)
	g.addWrite(who, 0, 1, 100, 20<<10, g.maxWrite/4)
	g.addStep(who, doSettle, g.unread[who.other()])
	g.addStep(who, doDie, 0)
	g.addDrain(who.other())
}

// addEarlyAnswer answers and closes during an upload. The uploader reads the answer only after its write has failed.
func (g *generator) addEarlyAnswer(who side) {
	g.addStep(who.other(), doFlood, 0)
	g.addStep(who, doRead, pickRandom(g.random, 1<<10, g.maxWrite/16))
	g.addWrite(who, 100, 20<<10)
	g.addStep(who, doSettle, 1)
	g.addStep(who, doDie, 0)
	g.addStep(who.other(), doProbe, 0)
	g.addStep(who.other(), doDrain, 0)
}

func (g *generator) addUrgentData(who side) {
	g.addWrite(who, 1, 100)
	g.addStep(who, doUrgent, 0)
	g.addFinish(who)
	g.addStep(who, doAwait, 0)
	g.addStep(who.other(), doDrain, 0)
}

// addImmediateEnd lets a side write and end before the other side has seen the connection.
func (g *generator) addImmediateEnd(who side, how action) {
	g.addStep(who, doOpen, 0)
	g.addShortWrite(who)
	if how == doReset {
		g.addStep(who, doSettle, 0)
	}
	g.addStep(who, how, 0)
	g.addStep(who, doAwait, 0)
	g.addStep(who.other(), doOpen, 0)
	g.addStep(who.other(), doDrain, 0)
}

func (g *generator) addImmediateClose(who side) { g.addImmediateEnd(who, doClose) }
func (g *generator) addImmediateReset(who side) { g.addImmediateEnd(who, doReset) }

func (g *generator) addImmediateHalfClose(who side) {
	g.addImmediateEnd(who, doFinish)
	g.addShortWrite(who.other())
	g.addStep(who.other(), doClose, 0)
	g.addStep(who, doDrain, 0)
}

// listRefusedScripts returns clients that wait for a greeting, send first, or half-close first.
func listRefusedScripts(why refusal) (out []script) {
	for _, first := range [][]step{nil, {{clientSide, doWrite, 100}}, {{clientSide, doWrite, 100}, {clientSide, doFinish, 0}}} {
		steps := append([]step{{clientSide, doOpen, 0}}, first...)
		out = append(out, script{kind: rawTCP, refusal: why, steps: append(steps, step{clientSide, doAwait, 0}, step{clientSide, doDrain, 0})})
	}
	return out
}
