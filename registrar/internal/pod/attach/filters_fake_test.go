package attach

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"sync"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// fakeFilters holds the tables of a node and its pods. The zero value has none.
type fakeFilters struct {
	mu     sync.Mutex
	pods   map[string]inbound.Filter // by container ID
	tokens inbound.Tokens
	// tokenAdds and tokenInserts count the calls of AddTokens and InsertTokens.
	tokenAdds, tokenInserts int
	// filterErr and resetErr make these operations fail.
	filterErr, resetErr error
	// trace receives each change. It may be nil.
	trace func(string)
	// beforeEnsure is called at the start of EnsureFilter, and may block. It may be nil.
	beforeEnsure func(inbound.Filter)
}

func (f *fakeFilters) change(edit func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.pods == nil {
		f.pods = map[string]inbound.Filter{}
	}
	if f.tokens == nil {
		f.tokens = inbound.Tokens{}
	}
	edit()
}

func (f *fakeFilters) addTrace(call string) {
	if f.trace != nil {
		f.trace(call)
	}
}

func describeFilter(f inbound.Filter) string {
	return fmt.Sprint(cmp.Or(f.Rule.String(), "open"), " ", f.MeshPorts)
}

func (f *fakeFilters) EnsureFilter(pod model.Pod, want inbound.Filter) (changed bool, err error) {
	if f.beforeEnsure != nil {
		f.beforeEnsure(want)
	}
	f.change(func() {
		if err = f.filterErr; err == nil && !reflect.DeepEqual(f.pods[pod.Key.ContainerID], want) {
			f.pods[pod.Key.ContainerID], changed = want, true
		}
	})
	if changed {
		f.addTrace("filter " + describeFilter(want))
	}
	return changed, err
}

func (f *fakeFilters) ReadToken(pod model.Pod) (token uint64, err error) {
	f.change(func() { token = f.pods[pod.Key.ContainerID].Token })
	return token, nil
}

func (f *fakeFilters) ResetRefused(_ model.Pod, by inbound.Filter) (n int, err error) {
	if f.change(func() { err = f.resetErr }); err == nil {
		f.addTrace("reset " + by.Rule.String())
	}
	return 0, err
}

func (f *fakeFilters) RemoveFilter(pod model.Pod) (err error) {
	f.change(func() {
		if err = f.filterErr; err == nil {
			delete(f.pods, pod.Key.ContainerID)
		}
	})
	return err
}

func (f *fakeFilters) AddTokens(tokens inbound.Tokens) error {
	return f.setTokens(tokens, &f.tokenAdds)
}

func (f *fakeFilters) InsertTokens(tokens inbound.Tokens) error {
	return f.setTokens(tokens, &f.tokenInserts)
}

func (f *fakeFilters) setTokens(tokens inbound.Tokens, calls *int) error {
	changed := false
	f.change(func() {
		*calls++
		old := maps.Clone(f.tokens)
		maps.Copy(f.tokens, tokens)
		changed = !maps.Equal(old, f.tokens)
	})
	if changed {
		f.addTrace("token")
	}
	return nil
}

func (f *fakeFilters) EnsureTokens(tokens inbound.Tokens) (changed bool, err error) {
	f.change(func() { changed, f.tokens = !maps.Equal(f.tokens, tokens), maps.Clone(tokens) })
	return changed, nil
}

func (f *fakeFilters) RemoveTokens() error {
	f.change(func() { f.tokens = nil })
	return nil
}
