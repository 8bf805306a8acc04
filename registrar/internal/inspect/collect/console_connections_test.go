package collect

import (
	"errors"
	"io/fs"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/plugins/connection"
)

// A reading lists each pod once, and one reader's changes do not reach the next.
func TestListEachOnce(t *testing.T) {
	t.Parallel()
	var listed []string
	list := listEachOnce(func(path string) ([]connection.Open, error) {
		if path == "gone" {
			return nil, fs.ErrNotExist
		}
		listed = append(listed, path)
		return []connection.Open{{HasListener: true}}, nil
	})
	for _, path := range []string{"a", "b", "a", "b"} {
		found, err := list(path)
		if err != nil || len(found) != 1 || !found[0].HasListener {
			t.Errorf("%s has %v, %v", path, found, err)
		}
		clear(found)
	}
	if _, err := list("gone"); !errors.Is(err, fs.ErrNotExist) || !slices.Equal(listed, []string{"a", "b"}) {
		t.Errorf("listed %v, and a deleted pod returns %v", listed, err)
	}
}
