package otlp

import (
	"bytes"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

func (e runningExporter) consumeFrom(namespace string, count int) {
	for range count {
		e.Consume(record.Record{Source: record.Party{Namespace: namespace}, Request: &record.Request{Path: "/of-" + namespace}})
	}
}

// Two namespaces that overflow the queue lose their own records. The records of a third are all in the next batch.
func TestQueueIsShared(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		bodies := make(chan []byte, queueLength/maxBatch+1)
		e := startExporter(t, record.NodeSelection{All: true}, func(r *http.Request) (*http.Response, error) {
			body, _ := io.ReadAll(r.Body)
			bodies <- body
			time.Sleep(time.Second)
			return respond(200, nil, "")(r)
		})
		e.consumeFrom("ops", maxBatch)
		<-bodies
		e.consumeFrom("ops", queueLength)
		e.consumeFrom("batch", queueLength)
		e.consumeFrom("shop", 100)
		e.consumeFrom("ops", queueLength)
		// The path is in a record's body and in one attribute.
		if got := bytes.Count(<-bodies, []byte("/of-shop")) / 2; got != 100 {
			t.Errorf("the next batch has %d records of shop, want 100", got)
		}
		if got := e.ListExcesses(); len(got) != 2 || got[0].Namespace == "shop" || got[1].Namespace == "shop" {
			t.Errorf("got %+v, want ops and batch", got)
		}
		time.Sleep(fairshare.ReportPeriod)
		wantCounts(t, e.logs, counts{Exported: maxBatch + queueLength, QueueFull: 2*queueLength + 100})
		if got := e.ListExcesses(); len(got) != 0 {
			t.Errorf("got %+v after the queue has drained", got)
		}
	})
}

// The queue overflows whenever the collector is down, which is no namespace's mistake.
func TestOutageIsNoExcess(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		e := startExporter(t, record.NodeSelection{All: true}, hang)
		e.consumeFrom("shop", 2*queueLength)
		time.Sleep(2 * requestTimeout)
		if got := e.ListExcesses(); len(got) != 0 {
			t.Errorf("got %+v", got)
		}
	})
}
