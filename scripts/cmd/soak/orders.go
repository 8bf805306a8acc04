package main

import (
	"os"
	"strings"
	"sync"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// ledgerPath is the file, on each node and in its server pods, that lists the POSTs that those pods have got.
const ledgerPath = "/run/soak-orders"

// orderBook holds the POSTs that the callers have sent.
type orderBook struct {
	mu    sync.Mutex
	calls []model.Call
}

func (b *orderBook) add(call model.Call) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.calls = append(b.calls, call)
}

// judge compares the POSTs with the servers' ledgers. The callers must have stopped for longer than a request can take.
func (b *orderBook) judge(l lab.Lab, history *model.History, r *report) error {
	arrivals := map[string]int{}
	for node := 1; node <= nodes; node++ {
		path, err := l.File(node, ledgerPath)
		if err != nil {
			return err
		}
		ledger, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for id := range strings.FieldsSeq(string(ledger)) {
			arrivals[id]++
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, call := range b.calls {
		if problem := history.JudgeOrder(call, arrivals[call.Order]); problem != "" {
			r.failf("unexpected POST: %s; %s", call, problem)
		}
	}
	r.logf("the servers have counted %d of %d POSTs", len(arrivals), len(b.calls))
	return nil
}
