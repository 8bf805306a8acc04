package attach

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"unsafe"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ADD and DEL of a labeled pod copy no other pod, also not in the background. The test is not parallel, because it counts
// the bytes that the process allocates.
func TestAddOnFullNode(t *testing.T) {
	const few, many, rounds = 5, 110, 5
	measure := func(pods int) (perPod int) {
		synctest.Test(t, func(t *testing.T) {
			w, o, m := setupCluster(t)
			w.first = PortState{ServiceListeners: listMeshListeners()}
			add := func(i int) (id string) {
				workload := newServicesWorkload(nil, true)
				id = fmt.Sprint("pod-", i)
				workload.Name, workload.UID, workload.ObjectUID = id, id, id
				o.set(workload)
				req := addRequest(id, id, fmt.Sprint("10.1.0.", i+2), nil)
				req.CniArgs[cniv1.ArgUID] = id
				mustAdd(t, m, req)
				synctest.Wait()
				return id
			}
			for i := range pods {
				add(i)
			}
			go func() { _ = m.Run(t.Context()) }()
			synctest.Wait()
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			for i := range rounds {
				mustDel(t, m, add(pods+i))
				synctest.Wait()
			}
			runtime.ReadMemStats(&after)
			perPod = int(after.TotalAlloc-before.TotalAlloc) / rounds
			if got := len(m.Pods()); got != pods {
				t.Errorf("%d pods are attached, want %d", got, pods)
			}
		})
		return perPod
	}
	if small, full := measure(few), measure(many); full-small >= (many-few)*int(unsafe.Sizeof(model.Pod{})) {
		t.Errorf("%d bytes next to %d pods, and %d next to %d", small, few, full, many)
	}
}
