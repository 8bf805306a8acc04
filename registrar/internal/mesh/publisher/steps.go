package publisher

import (
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// stepRetryDelay is how long to wait before resending a step's resources that Envoy rejected.
	stepRetryDelay = 5 * time.Second
	// A disconnected Envoy may reconnect with the resources that it had, so a step does not complete without it
	// until stepReconnectTimeout has passed. That is checked every stepPollInterval.
	stepReconnectTimeout = 15 * time.Second
	stepPollInterval     = time.Second
)

// awaitedStep is a step of a service for which the publisher waits for
// acknowledgements.
type awaitedStep struct {
	token  uint64
	since  time.Time
	cancel func()
	// servesRetries is set if the step lasts for Config.RetireDelay after its acknowledgements.
	servesRetries bool
	// isDelayed is set once that delay has begun.
	isDelayed bool
}

// awaitStep waits for the acknowledgements that the service's current step needs, if any, and then takes the next
// step. The caller holds mu.
func (p *Publisher) awaitStep(key model.ServiceKey) {
	view, _ := p.engine.Shape(key)
	if a := p.awaited[key]; a != nil {
		endsDelay := a.servesRetries && !view.ServesRetries()
		if a.token == view.Token && len(view.Await) > 0 && !endsDelay {
			return
		}
		a.cancel()
		delete(p.awaited, key)
	}
	if len(view.Await) == 0 {
		return
	}
	step := &awaitedStep{token: view.Token, since: p.cfg.Now(), servesRetries: view.ServesRetries()}
	p.registerStep(key, step, p.awaitKeys(view.Await))
}

func (p *Publisher) registerStep(key model.ServiceKey, step *awaitedStep, keys []cache.Key) {
	p.awaited[key] = step
	step.cancel = p.cache.Await(keys, func(r cache.Result) { p.onStep(key, step, keys, r) })
}

// clusterKeys returns the wildcard and on-demand cache keys of a service's cluster. Callers need both, because Envoy
// has only one cluster per name: a removal from one subscription may not have reached an Envoy while the other
// subscription has the cluster, or while only its endpoints are still in use. A key that Envoy never received counts as
// acknowledged.
func clusterKeys(name string) []cache.Key {
	return []cache.Key{{Kind: cache.WildcardCluster, Name: name}, {Kind: cache.OnDemandCluster, Name: name}}
}

// awaitKeys returns the cache keys that a step waits for. A cluster that Envoy
// does not have counts as acknowledged.
func (p *Publisher) awaitKeys(awaits []projection.Await) []cache.Key {
	var keys []cache.Key
	for _, a := range awaits {
		switch a.Kind {
		case projection.AwaitRoutes:
			keys = append(keys, p.routes.Keys()...)
		case projection.AwaitCluster:
			keys = append(keys, clusterKeys(a.Name)...)
		case projection.AwaitClusters:
			keys = append(keys, clusterKeys(a.Name)...)
			for _, kind := range []cache.Kind{cache.WildcardCluster, cache.OnDemandCluster} {
				keys = append(keys, p.cache.Unsettled(kind, a.Name+":")...)
				keys = append(keys, p.cache.Unsettled(kind, a.Name+resource.SubsetMark)...)
			}
		case projection.AwaitEndpoints:
			if _, ok := p.clusters.byName[a.Name]; ok {
				keys = append(keys, cache.Key{Kind: cache.Endpoints, Name: a.Name})
			}
		}
	}
	return keys
}

func (p *Publisher) onStep(key model.ServiceKey, step *awaitedStep, keys []cache.Key, r cache.Result) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.awaited[key] != step {
		return
	}
	switch {
	case len(r.Rejections) > 0:
		p.log.Error("Envoy rejected a service update; retrying", "service", key.String(), "reason", r.Rejections[0].Reason)
		p.retryLater(key, step, stepRetryDelay, keys)
	case r.Disconnected && p.cfg.Now().Sub(step.since) < stepReconnectTimeout:
		p.retryLater(key, step, stepPollInterval, nil)
	case step.servesRetries && !step.isDelayed && p.cfg.RetireDelay > 0:
		p.retryLater(key, step, p.cfg.RetireDelay, nil)
		step.isDelayed = true
	default:
		delete(p.awaited, key)
		if p.engine.Advance(key, step.token) {
			p.flushChanges()
		}
	}
}

// retryLater waits for d, sends the resources in resend again, and resumes waiting for the step.
func (p *Publisher) retryLater(key model.ServiceKey, step *awaitedStep, d time.Duration, resend []cache.Key) {
	t := time.AfterFunc(d, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.awaited[key] != step {
			return
		}
		if len(resend) > 0 {
			p.cache.Apply(cache.Batch{Resend: resend})
		}
		shape, _ := p.engine.Shape(key)
		p.registerStep(key, step, p.awaitKeys(shape.Await))
	})
	step.cancel = func() { t.Stop() }
}
