package reading

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// Nodes that hang, even more of them than the limit, get one query each and delay one round. A node that is always slow has rates.
func TestPoller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := []string{"hung-0", "hung-1", "hung-2", "slow", "a", "b", "c"}
		var hangs, queries atomic.Int32
		resume := make(chan struct{})
		p, m := Poller{Limit: 2}, Mesh{}
		poll := func(rounds int) {
			for range rounds {
				m.Add(p.Read(t.Context(), nodes, func(i int) Reading {
					if nodes[i] == "slow" {
						time.Sleep(12 * time.Second)
					} else if strings.HasPrefix(nodes[i], "hung") && hangs.Load() > 0 {
						queries.Add(1)
						<-resume
					}
					return Reading{Time: time.Now(), Calls: []traffic.Call{}}
				}), nil)
				time.Sleep(5 * time.Second)
			}
		}
		describe := func() (out string) {
			for _, node := range nodes {
				out += fmt.Sprint(" ", m.History.IsNodeMeasured(node))
			}
			return out
		}
		poll(10)
		hangs.Store(1)
		poll(6)
		if got := describe(); got != " false false false true true true true" || queries.Load() != 3 || !strings.Contains(m.Nodes[0].Problems[0], "has not responded for") {
			t.Errorf("during the hang, %d queries are open, the nodes have rates:%s, and the first is %+v", queries.Load(), got, m.Nodes[0])
		}
		close(resume)
		synctest.Wait()
		poll(2)
		if got := describe(); strings.Contains(got, "false") {
			t.Errorf("after the hang, the nodes have rates:%s", got)
		}
		time.Sleep(time.Minute) // for the slow node's last query
	})
}
