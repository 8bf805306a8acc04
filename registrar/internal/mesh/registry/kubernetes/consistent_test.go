package kubernetes

import (
	"context"
	"slices"
	"strings"
	"testing"
)

// A record counts as stored only once the API server has it. From then on, every node finds it without its watch.
func TestStoredRecordIsListed(t *testing.T) {
	c := reuseCluster(t)
	cable := newCable(t, c.server.Admin())
	writer, reader := newNode(t, "n1", cable.config), newNode(t, "n2", c.server.Admin())
	writer.awaitFresh(t)
	ep := newEndpoint("n1", "a", 1)
	wantListed := func(want bool, nodes ...string) {
		t.Helper()
		records, err := reader.ListCurrent(t.Context(), ep.Identity.Namespace, nodes)
		if got := len(records) == 1 && records[0].UID == ep.UID; got != want || err != nil {
			t.Errorf("on the nodes %q, the records are %v (%v)", nodes, records, err)
		}
	}

	cable.cut()
	must(t, writer.Publish(t.Context(), ep))
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	if err := writer.AwaitStored(expired, ep.UID); err == nil || !strings.HasPrefix(err.Error(), "the API server has not stored") {
		t.Errorf("without the API server: %v", err)
	}
	if _, err := writer.ListCurrent(t.Context(), ep.Identity.Namespace, []string{"n2"}); err == nil {
		t.Error("a list succeeds without the API server")
	}
	wantListed(false, "n1")

	cable.restore()
	must(t, writer.AwaitStored(t.Context(), ep.UID))
	wantListed(true, "n1", "n3")
	wantListed(false, "n3")
	// These cannot be selected by label.
	wantListed(true, "")
	wantListed(true, strings.Repeat("n", 64))
	wantListed(true, slices.Repeat([]string{"n3"}, maxSelectedNodes+1)...)
}
