package connection

import (
	"encoding/binary"
	"testing"
)

// The kernel's count of sockets is parsed for either family; any other text has no count.
func TestParseCount(t *testing.T) {
	for text, want := range map[string]int{
		"sockets: used 90\nTCP: inuse 27 orphan 0 tw 1 alloc 29 mem 3\nUDP: inuse 2 mem 1\n": 27,
		"TCP6: inuse 0\nUDP6: inuse 2\n": 0,
		"":                               -1,
		"UDP: inuse 2 mem 1\n":           -1,
		"TCP: inuse\n":                   -1,
		"TCP: inuse many\n":              -1,
		"TCP: inuse -3\n":                -1,
	} {
		got, ok := parseCount(text, "inuse")
		if !ok {
			got = -1
		}
		if got != want {
			t.Errorf("%q: %d, want %d", text, got, want)
		}
	}
}

func FuzzParseCount(f *testing.F) {
	f.Add("TCP: inuse 27 orphan 0")
	f.Fuzz(func(t *testing.T, text string) {
		if n, ok := parseCount(text, "inuse"); ok && n < 0 {
			t.Errorf("%q: %d sockets", text, n)
		}
	})
}

// A response that is too short is rejected. Any other response keeps its port.
func FuzzParseSocket(f *testing.F) {
	const messageID, messageLen = 4, 72 // in struct inet_diag_msg
	f.Add(make([]byte, messageLen-1))
	f.Add(make([]byte, messageLen+4))
	f.Add(append(make([]byte, messageLen), 5, 0, 2, 0, 0)) // an attribute that is cut off
	f.Fuzz(func(t *testing.T, response []byte) {
		s, ok := parseSocket(response)
		if ok != (len(response) >= messageLen) {
			t.Fatalf("%x: %v", response, ok)
		}
		if ok && binary.BigEndian.Uint16(s.ID[:]) != binary.BigEndian.Uint16(response[messageID:]) {
			t.Errorf("%x: another port", response)
		}
	})
}

// Counters are accepted only if they are complete, and no values cause a panic.
func FuzzParseSendCounters(f *testing.F) {
	const size = 216 // of struct tcp_info in Linux 4.19
	f.Add(make([]byte, size-1), uint32(0))
	f.Add(make([]byte, size), uint32(1))
	f.Fuzz(func(t *testing.T, info []byte, queued uint32) {
		counters, ok := parseSendCounters(info)
		if direction := counters.inferDirection(queued); ok != (len(info) >= size) || direction > Outgoing {
			t.Errorf("%x: %v, direction %d", info, ok, direction)
		}
	})
}
