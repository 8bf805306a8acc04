package kubernetes

import (
	"encoding/json"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// scriptedServer is an API server with scripted responses to writes, for cases that cannot be produced with a real
// server. Its list is empty and its watch has no events.
type scriptedServer struct {
	mu sync.Mutex
	// responses are returned for successive writes. The last response is repeated.
	responses []response
	// got are the verb and weight of each write.
	got []string
	// stored holds the result of the last write to each path.
	stored map[string]v1alpha1.ServiceEndpoint
}

// response is an error, or a modification of the object that the writer sent.
type response struct {
	err    *apierrors.StatusError
	change func(*v1alpha1.ServiceEndpoint)
}

func (s *scriptedServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	switch {
	case r.Method == http.MethodGet && r.FormValue("sendInitialEvents") != "":
		s.writeError(w, apierrors.NewBadRequest("no streaming lists"))
	case r.Method == http.MethodGet && r.FormValue("watch") != "":
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	case r.Method == http.MethodGet:
		list := v1alpha1.ServiceEndpointList{ResourceVersion: "1"}
		list.APIVersion, list.Kind = v1alpha1.GroupVersion().String(), "ServiceEndpointList"
		_ = json.NewEncoder(w).Encode(list)
	default:
		s.handleWrite(w, r)
	}
}

func (s *scriptedServer) handleWrite(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	object := s.decodeWrite(r)
	s.got = append(s.got, r.Method)
	a := s.responses[0]
	if len(s.responses) > 1 {
		s.responses = s.responses[1:]
	}
	if a.err != nil {
		s.writeError(w, a.err)
		return
	}
	object.UID, object.ResourceVersion = "1", "10"
	if a.change != nil {
		a.change(&object)
	}
	if s.stored == nil {
		s.stored = map[string]v1alpha1.ServiceEndpoint{}
	}
	s.stored[r.URL.Path] = object
	_ = json.NewEncoder(w).Encode(object)
}

// decodeWrite returns the object that an apply or a JSON patch results in.
func (s *scriptedServer) decodeWrite(r *http.Request) (object v1alpha1.ServiceEndpoint) {
	if r.Header.Get("Content-Type") != string(types.JSONPatchType) {
		_ = json.NewDecoder(r.Body).Decode(&object)
		return object
	}
	stored := s.stored[r.URL.Path]
	object.TypeMeta, object.ObjectMeta = stored.TypeMeta, *stored.ObjectMeta.DeepCopy()
	var patch []patchOperation
	_ = json.NewDecoder(r.Body).Decode(&patch)
	for _, op := range patch {
		switch op.Path {
		case "/spec":
			_ = json.Unmarshal(op.Value, &object.Spec)
		case "/metadata/labels":
			_ = json.Unmarshal(op.Value, &object.Labels)
		}
	}
	return object
}

func (*scriptedServer) writeError(w http.ResponseWriter, err *apierrors.StatusError) {
	err.ErrStatus.APIVersion, err.ErrStatus.Kind = "v1", "Status"
	w.WriteHeader(int(err.ErrStatus.Code))
	_ = json.NewEncoder(w).Encode(err.ErrStatus)
}

func (s *scriptedServer) recordedWrites() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Join(s.got, " ")
}

// scriptedNode returns a node with such a server, after it has read the empty list.
func scriptedNode(t *testing.T, responses ...response) (*scriptedServer, *node) {
	t.Helper()
	script := &scriptedServer{responses: responses}
	server := httptest.NewServer(script)
	t.Cleanup(server.Close)
	n := newNode(t, "n1", &rest.Config{Host: server.URL})
	t.Cleanup(func() { must(t, n.Close()) })
	n.awaitFresh(t)
	return script, n
}

// A failed write is retried. A refused write is not, until there is something new to write. An object that the
// server modifies is not rewritten forever.
func TestWriteErrors(t *testing.T) {
	t.Parallel()
	resource := schema.GroupResource{Group: v1alpha1.Group, Resource: v1alpha1.Resource}
	unavailable := response{err: apierrors.NewServiceUnavailable("etcd has no leader")}
	conflict := response{err: apierrors.NewConflict(resource, "a", nil)}
	invalid := response{err: apierrors.NewInvalid(schema.GroupKind{Group: v1alpha1.Group, Kind: v1alpha1.Kind}, "a", nil)}
	altered := response{change: func(o *v1alpha1.ServiceEndpoint) { o.Spec.Service = "webhook" }}
	ok := response{}
	for _, tt := range []struct {
		name      string
		responses []response
		want      string // the writes
		refused   float64
		withdrawn bool
		log       string
	}{
		{name: "unavailable", responses: []response{unavailable, unavailable, ok}, want: "PATCH PATCH PATCH", log: "etcd has no leader"},
		{name: "conflict", responses: []response{conflict, ok}, want: "PATCH PATCH"},
		{name: "invalid", responses: []response{invalid}, want: "PATCH", refused: 1, log: "refuses a ServiceEndpoint"},
		{name: "altered", responses: []response{altered}, want: "PATCH", refused: 1, log: "check whether an admission webhook matches"},
		{name: "deletion", responses: []response{ok, unavailable, conflict, ok}, withdrawn: true, want: "PATCH DELETE DELETE DELETE"},
		{name: "deletion of what is gone", responses: []response{ok, {err: apierrors.NewNotFound(resource, "a")}}, withdrawn: true, want: "PATCH DELETE"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			script, n := scriptedNode(t, tt.responses...)
			must(t, n.Publish(t.Context(), newEndpoint("n1", "a", 1)))
			if tt.withdrawn {
				wait.Until(t, "it is written", func() bool { return n.countWrites(t) == 1 })
				must(t, n.Withdraw(t.Context(), uidOf("a"), 2))
			}
			wait.Until(t, "the writes "+tt.want, func() bool { return script.recordedWrites() == tt.want })
			n.awaitWritten(t)
			wait.Until(t, "refused", func() bool { return n.metricValue(t, "portolan_registry_refused") == tt.refused })
			n.retryNow()
			if n.queue.Len() != 0 || script.recordedWrites() != tt.want {
				t.Errorf("it continues to write: %s", script.recordedWrites())
			}
			if text := n.log.String(); strings.Contains(text, "unavailable") {
				t.Errorf("an API server without streaming lists is reported as unavailable:\n%s", text)
			}
			if !strings.Contains(n.log.String(), tt.log) {
				t.Errorf("the log does not contain %q:\n%s", tt.log, n.log)
			}
			if tt.refused == 0 {
				return
			}
			script.mu.Lock()
			script.responses = []response{ok}
			script.mu.Unlock()
			ep := newEndpoint("n1", "a", 2)
			ep.Weight = 9
			must(t, n.Publish(t.Context(), ep))
			wait.Until(t, "the next state is written", func() bool { return script.recordedWrites() == tt.want+" PATCH" })
			n.awaitWritten(t)
			if n.metricValue(t, "portolan_registry_refused") != 0 {
				t.Errorf("it still counts as refused")
			}
		})
	}
}

// A refused write is logged once and retried at long intervals, even after an earlier retry was postponed, because
// the registrar is not notified when the policy is fixed.
func TestRefusedIsTriedAgain(t *testing.T) {
	t.Parallel()
	kyverno := response{err: apierrors.NewBadRequest("a policy of the cluster")}
	altered := response{change: func(o *v1alpha1.ServiceEndpoint) { o.Spec.Service = "webhook" }}
	for name, bad := range map[string]response{"refused": kyverno, "altered": altered} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			script, n := scriptedNode(t, bad)
			n.mu.Lock()
			n.refusedRetryDelay = 20 * time.Millisecond
			n.mu.Unlock()
			tries := func() int { return len(strings.Fields(script.recordedWrites())) }
			errors := func() int { return strings.Count(n.log.String(), "level=ERROR") }
			for i := range 2 { // the second state postpones the next retry
				ep := newEndpoint("n1", "a", uint64(i+1))
				ep.Weight = uint32(i + 1)
				must(t, n.Publish(t.Context(), ep))
				wait.Until(t, "the refusal is logged", func() bool { return errors() == i+1 })
				before := tries()
				wait.Until(t, "it is tried again", func() bool { return tries() >= before+3 })
				if n.metricValue(t, "portolan_registry_refused") != 1 || errors() != i+1 {
					t.Errorf("logged %d times for %d states:\n%s", errors(), i+1, n.log)
				}
			}
			script.mu.Lock()
			script.responses = []response{{}}
			script.mu.Unlock()
			wait.Until(t, "it is taken", func() bool { return n.metricValue(t, "portolan_registry_refused") == 0 })
			n.awaitWritten(t)
		})
	}
}

// A pod is published again while its object is still being deleted, as happens with a finalizer. A write to that
// object has no effect, and is repeated once the object is gone.
func TestWriteIntoWhatIsBeingDeleted(t *testing.T) {
	t.Parallel()
	script, n := scriptedNode(t, response{})
	must(t, n.Publish(t.Context(), newEndpoint("n1", "a", 1)))
	n.awaitWritten(t)
	must(t, n.Withdraw(t.Context(), uidOf("a"), 2))
	wait.Until(t, "the deletion is taken", func() bool { return n.countWrites(t) == 2 })
	n.awaitWritten(t)
	must(t, n.Publish(t.Context(), newEndpoint("n1", "a", 3)))
	wait.Until(t, "it is written", func() bool { return n.countWrites(t) == 3 })
	if n.metricValue(t, "portolan_registry_refused") != 0 || strings.Contains(n.log.String(), "webhook") {
		t.Errorf("an object that is being deleted counts as refused:\n%s", n.log)
	}
	object, err := objectOf(newEndpoint("n1", "a", 1), "")
	must(t, err)
	object.UID, object.ResourceVersion = "1", "11"
	n.handleDelete(objectKey("a"), object)
	wait.Until(t, "it is written again", func() bool { return script.recordedWrites() == "PATCH DELETE PATCH PATCH" })
	n.awaitWritten(t)
}

// While the mesh is removed from the cluster, its objects and the permission to write them disappear. That is
// logged once, nothing is written again, and no error is reported. If the mesh stays after all, the next change is
// written.
func TestLeaving(t *testing.T) {
	t.Parallel()
	resource := schema.GroupResource{Group: v1alpha1.Group, Resource: v1alpha1.Resource}
	forbidden := response{err: apierrors.NewForbidden(resource, "a", nil)}
	terminating := response{err: apierrors.NewMethodNotSupported(resource, "create")}
	script, n := scriptedNode(t, response{}, response{}, forbidden, terminating, response{})
	for _, uid := range []string{"a", "b"} {
		must(t, n.Publish(t.Context(), newEndpoint("n1", uid, 1)))
	}
	n.awaitWritten(t)
	before := n.log.String()
	n.leaving.Store(true)
	for _, uid := range []string{"a", "b"} {
		object, err := objectOf(newEndpoint("n1", uid, 1), "")
		must(t, err)
		object.UID, object.ResourceVersion = "1", "11"
		n.handleDelete(objectKey(uid), object)
	}
	n.recordReadResult(t.Context(), apierrors.NewForbidden(resource, "", nil))
	n.recordReadResult(t.Context(), apierrors.NewNotFound(resource, ""))
	if n.queue.Len() != 0 || script.recordedWrites() != "PATCH PATCH" || n.metricValue(t, "portolan_registry_put_back_total") != 0 {
		t.Errorf("written again: %s", script.recordedWrites())
	}
	changed := newEndpoint("n1", "a", 2)
	changed.Weight++
	must(t, n.Publish(t.Context(), changed))
	wait.Until(t, "it is tried, and then written", func() bool { return n.countWrites(t) == 3 })
	logged := strings.TrimPrefix(n.log.String(), before)
	if strings.Count(logged, "the mesh is being removed") != 1 || strings.Contains(logged, "level=WARN") || strings.Contains(logged, "level=ERROR") {
		t.Errorf("the log is:\n%s", logged)
	}
	n.leaving.Store(false)
	object, err := objectOf(changed, "")
	must(t, err)
	object.UID, object.ResourceVersion = "1", "12"
	n.handleDelete(objectKey("a"), object)
	wait.Until(t, "it is put back", func() bool { return n.countWrites(t) == 4 })
}

// A generation beyond the clock's range is invalid. The owner overwrites it, even if
// nothing else differs, with a generation that readers accept; until then readers leave the
// record out. At the highest valid generation the owner reports the problem.
func TestInvalidGeneration(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name       string
		generation int64
		weight     int32
		want       int64 // the generation written; 0: nothing
	}{
		{"the highest number", math.MaxInt64, 9, 6},
		{"the highest number alone", math.MaxInt64, 0, 6},
		{"beyond the last that counts", maxGeneration + 1, 9, 6},
		{"the last but one that counts", maxGeneration - 1, 9, maxGeneration},
		{"the last that counts", maxGeneration, 9, 0},
		{"the last that counts, alone", maxGeneration, 0, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			written := make(chan int64, 9)
			script := &scriptedServer{responses: []response{{}, {change: func(o *v1alpha1.ServiceEndpoint) {
				o.ResourceVersion = "12"
				written <- o.Spec.Generation
			}}}}
			server := httptest.NewServer(script)
			defer server.Close()
			owner := newNode(t, "n1", &rest.Config{Host: server.URL})
			defer func() { must(t, owner.Close()) }()
			reader := newNode(t, "n2", &rest.Config{Host: server.URL})
			defer func() { must(t, reader.Close()) }()
			owner.awaitFresh(t)
			reader.awaitFresh(t)
			must(t, owner.Publish(t.Context(), newEndpoint("n1", "a", 5)))
			owner.awaitWritten(t)
			see := func(generation int64, weight int32) *v1alpha1.ServiceEndpoint {
				object, err := objectOf(newEndpoint("n1", "a", 5), owner.meshName(newEndpoint("n1", "a", 5).Service))
				must(t, err)
				object.UID, object.ResourceVersion, object.Spec.Generation = "1", "11", generation
				if weight != 0 {
					object.Spec.Weight = weight
				}
				return object
			}
			reader.handleUpsert(objectKey("a"), see(5, 0))
			if reader.local.Stats().Records != 1 {
				t.Fatal("the reader does not have the record")
			}
			reader.handleUpsert(objectKey("a"), see(tt.generation, tt.weight))
			if got, want := reader.local.Stats().Records == 1, tt.generation <= maxGeneration; got != want {
				t.Errorf("the reader accepts it: %v, want %v", got, want)
			}
			owner.handleUpsert(objectKey("a"), see(tt.generation, tt.weight))
			owner.awaitWritten(t)
			if tt.want == 0 {
				refused := float64(0)
				if tt.weight != 0 {
					refused = 1
				}
				if len(written) != 0 || owner.metricValue(t, "portolan_registry_refused") != refused || strings.Contains(owner.log.String(), "recreate its pod") != (refused == 1) {
					t.Errorf("%d writes; log:\n%s", len(written), owner.log)
				}
				return
			}
			wait.Until(t, "it is written again", func() bool { return len(written) > 0 })
			if got := <-written; got != tt.want {
				t.Errorf("generation %d is written, want %d", got, tt.want)
			}
			if reader.handleUpsert(objectKey("a"), see(tt.want, 0)); reader.local.Stats().Records != 1 {
				t.Errorf("the reader does not accept generation %d:\n%s", tt.want, reader.log)
			}
		})
	}
}

// A record that changes, and changes back while the first change is being written, is written again immediately,
// because the result of our own write does not count as a change by something else.
func TestChangesBackDuringWrite(t *testing.T) {
	t.Parallel()
	begun, release := make(chan struct{}), make(chan struct{})
	_, n := scriptedNode(t, response{}, response{change: func(*v1alpha1.ServiceEndpoint) { close(begun); <-release }}, response{})
	must(t, n.Publish(t.Context(), newEndpoint("n1", "a", 1)))
	n.awaitWritten(t)
	changed := newEndpoint("n1", "a", 2)
	changed.Weight++
	must(t, n.Publish(t.Context(), changed))
	wait.Until(t, "the second write begins", func() bool {
		select {
		case <-begun:
			return true
		default:
			return false
		}
	})
	must(t, n.Publish(t.Context(), newEndpoint("n1", "a", 3)))
	close(release)
	wait.Until(t, "three writes", func() bool { return n.countWrites(t) == 3 })
	n.awaitWritten(t)
	if got := n.metricValue(t, "portolan_registry_put_back_total"); got != 0 {
		t.Errorf("our own write was counted %v times as a foreign change:\n%s", got, n.log)
	}
}
