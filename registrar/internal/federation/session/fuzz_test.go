package session

import (
	"bytes"
	"io"
	"log/slog"
	"slices"
	"sync"
	"testing"

	"google.golang.org/protobuf/encoding/protodelim"

	hamletdiscovery "github.com/portolan-mesh/portolan/api/hamlet/discovery/v1alpha2"
)

// script is a stream that delivers the given frames, and closes once each response in them is acknowledged.
type script struct {
	left []*hamletdiscovery.BidirectionalStream
	open sync.WaitGroup // unacknowledged responses

	mu      sync.Mutex
	answers []string // their nonces
}

func (s *script) Recv() (*hamletdiscovery.BidirectionalStream, error) {
	if len(s.left) == 0 {
		s.open.Wait()
		return nil, io.EOF
	}
	next := s.left[0]
	s.left = s.left[1:]
	if next.GetResponse() != nil {
		s.open.Add(1)
	}
	return next, nil
}

func (s *script) Send(f *hamletdiscovery.BidirectionalStream) error {
	if r := f.GetRequest(); r.GetStatus() != nil {
		s.mu.Lock()
		s.answers = append(s.answers, r.GetResponseNonce())
		s.mu.Unlock()
		s.open.Done()
	}
	return nil
}

// FuzzFrames checks that any frames from a peer either close the stream or are acknowledged exactly once, and
// that only objects with an ID are stored.
func FuzzFrames(f *testing.F) {
	var seed bytes.Buffer
	for _, frame := range []*hamletdiscovery.BidirectionalStream{
		{},
		ackFrame("1", nil), upsertFrame("a", "i", "v"), upsertFrame("b", "i", "w"), upsertFrame("c", "", ""),
		{Response: &hamletdiscovery.StreamResponse{Nonce: "d", ResourceUrl: syncedURL}},
		{Response: &hamletdiscovery.StreamResponse{Nonce: "e", ResourceId: "i", Operation: hamletdiscovery.StreamResponse_DELETE}},
	} {
		if _, err := protodelim.MarshalTo(&seed, frame); err != nil {
			f.Fatal(err)
		}
	}
	f.Add(seed.Bytes(), true)
	f.Add(seed.Bytes(), false)
	f.Fuzz(func(t *testing.T, data []byte, portolan bool) {
		s := &script{}
		var want []string
		for r := bytes.NewReader(data); ; {
			frame := &hamletdiscovery.BidirectionalStream{}
			if protodelim.UnmarshalFrom(r, frame) != nil {
				break
			}
			s.left = append(s.left, frame)
			if frame.GetResponse() != nil {
				want = append(want, frame.GetResponse().GetNonce())
			}
		}
		received := newStore()
		catalog := NewCatalog()
		catalog.Set("1", []byte("v"))
		catalog.Complete()
		l := newLink(Peer{Name: "peer", Catalog: catalog}, received, slog.New(slog.DiscardHandler))
		err := newExchange(l, s, "c", func() bool { return portolan }).run(t.Context())
		if _, ok := received.objects[""]; ok {
			t.Error("an object without ID is stored")
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		slices.Sort(s.answers)
		slices.Sort(want)
		if err == io.EOF && !slices.Equal(s.answers, want) { //nolint:errorlint // The script's own.
			t.Errorf("answers %q, want %q", s.answers, want)
		}
	})
}
