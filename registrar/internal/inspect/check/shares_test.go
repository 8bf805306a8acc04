package check

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Only a refusal fails the check, and one namespace's excesses do not hide another's.
func TestSharesCheck(t *testing.T) {
	t.Parallel()
	var f NodeFacts
	if got := checkShares(f); got != nil {
		t.Errorf("got %+v without an excess, want no line", got)
	}
	for i := range 2 * maxNotes {
		f.Status.Excesses = append(f.Status.Excesses, model.Excess{Namespace: "ops", Resource: "routes", Effect: model.ShareRefused, Message: fmt.Sprint("route ", i)})
	}
	f.Status.Excesses = append(f.Status.Excesses,
		model.Excess{Namespace: "ops", Resource: "mirrors", Effect: model.ShareDropped, Message: "copies are dropped"},
		model.Excess{Namespace: "shop", Resource: "routes", Effect: model.ShareRefused, Message: "route a"},
		model.Excess{Namespace: "shop", Resource: "routes", Effect: model.ShareWarned, Message: "route b"})
	want := &Result{
		Problems: wrapMessages(
			"namespace ops exceeds its share of routes: route 0",
			"namespace ops exceeds its share of routes: route 1",
			"namespace ops exceeds its share of routes: route 2",
			"namespace ops exceeds its share of routes: `status -o json` lists more",
			"namespace shop exceeds its share of routes: route a",
		),
		Warnings: wrapMessages(
			"namespace ops exceeds its share of mirrors: copies are dropped",
			"namespace shop exceeds its share of routes: route b",
		),
	}
	if diff := cmp.Diff(want, checkShares(f)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
