package kubectlplugin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// maxPatchAttempts limits how often a pod that keeps changing is patched.
const maxPatchAttempts = 5

// faultEdit sets the fault of one port. If clears is set, it removes that port's fault instead, or all faults if Port is 0.
type faultEdit struct {
	annotation.Fault
	clears bool
	now    time.Time
}

// patchPods edits all pods, even if some fail. It returns the names of the pods that it has changed.
func (e *faultEdit) patchPods(ctx context.Context, s podSelection) (changed []string, err error) {
	changed, errs := make([]string, len(s.pods)), make([]error, len(s.pods))
	var group errgroup.Group
	group.SetLimit(maxConcurrentNodes)
	for i, pod := range s.pods {
		group.Go(func() error {
			switch isChanged, err := e.patchPod(ctx, s.podFinder, pod); {
			case err != nil:
				errs[i] = fmt.Errorf("cannot change pod %s: %w", pod.Name, err)
				return describeFault().explainForbidden(err, s.namespace)
			case isChanged:
				changed[i] = pod.Name
			}
			return nil
		})
	}
	denied := group.Wait()
	if changed = slices.DeleteFunc(changed, func(name string) bool { return name == "" }); denied != nil && len(changed) == 0 {
		return nil, denied
	}
	return changed, errors.Join(errs...)
}

// patchPod writes the annotation only if the pod is as it was read, and otherwise starts again with the current pod.
func (e *faultEdit) patchPod(ctx context.Context, f podFinder, pod corev1.Pod) (isChanged bool, err error) {
	type metadata struct {
		ResourceVersion string             `json:"resourceVersion"`
		Annotations     map[string]*string `json:"annotations"` // nil removes a key
	}
	for attempt, uid := 1, pod.UID; pod.UID == uid; attempt++ {
		faults, invalid := annotation.ParseFaults(pod.Annotations, nil)
		kept := slices.DeleteFunc(slices.Clone(faults), func(old annotation.Fault) bool { return e.Port == 0 || old.Port == e.Port || !old.IsActive(e.now) })
		switch {
		case e.clears && len(kept) == len(faults) && len(invalid) == 0:
			return false, nil
		case e.clears:
			isChanged = e.Port == 0 || faults.Find(e.Port) != nil
		case len(kept) >= annotation.MaxLimitEntries:
			return false, fmt.Errorf("it already has %d faults: remove some with --clear", len(kept))
		default:
			kept, isChanged = append(kept, e.Fault), true
		}
		var value *string
		if len(kept) > 0 {
			value = new(kept.String())
		}
		patch, _ := json.Marshal(map[string]metadata{"metadata": {pod.ResourceVersion, map[string]*string{annotation.KeyFault: value}}}) // strings cannot fail
		if _, err = f.cluster.Output(ctx, "patch", "pod/"+pod.Name, "-n", f.namespace, "--type=merge", "--patch="+string(patch)); err == nil {
			return isChanged, nil
		}
		if strings.Contains(err.Error(), "(Conflict)") && attempt < maxPatchAttempts {
			pod, err = getObject[corev1.Pod](ctx, f, "pod/"+pod.Name)
		}
		if err != nil && !isNotFound(err) {
			return false, err
		} else if err != nil {
			break
		}
	}
	if e.clears { // the fault has gone with the pod
		return false, nil
	}
	return false, errors.New("it was deleted: repeat the command for its replacement")
}
