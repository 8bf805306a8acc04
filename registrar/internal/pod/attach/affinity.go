package attach

import "context"

// acceptAffinity announces that a pod whose stored record lacks AcceptsAffinity accepts the calls to Services with session
// affinity. Callers switch to mutual TLS when they see that, so Envoy must have the pod's listeners first.
func (t transition) acceptAffinity(ctx context.Context) error {
	if err := t.confirmListeners(ctx); err != nil {
		return err
	}
	err := t.updateAndStore(func(a *attachment) { a.pod.Services.AcceptsAffinity = true })
	t.endpoints.publish(ctx, t.key)
	return err
}
