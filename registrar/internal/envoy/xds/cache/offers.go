package cache

import (
	"bytes"
	"slices"
	"strings"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/proto"
)

// If a node's Envoy is upgraded before its registrar, it has the module, and listeners of v0.6.0 that do not use it. Clusters
// arrive before listeners. If a cluster offered frames to a server in between, such a listener would pass the server's greeting
// to the application. The Envoy therefore gets its clusters without offers until those listeners open no more connections.

const (
	// listenerMark ends the version of each listener, except those of v0.6.0.
	listenerMark = "m"
	// omittedMark ends the version of a cluster without its offers, so that it is replaced if Envoy reconnects.
	omittedMark = "-omitted"
)

// offers is the state of one client in that transition. Guarded by Cache.mu.
type offers struct {
	// omit is Config.OmitOffers if the client has the module.
	omit func(proto.Message)
	// listeners describes the listeners of an ADS client.
	listeners listenerAge
	// omitted holds the clusters that were sent without their offers.
	omitted []*view
}

type listenerAge uint8

const (
	// listenersUnknown means that the client has not subscribed to listeners yet.
	listenersUnknown listenerAge = iota
	listenersOld
	// listenersReplaced lasts for Config.OfferDelay.
	listenersReplaced
	listenersCurrent
)

// chooseFormLocked returns the resource to send for a view.
func (cl *client) chooseFormLocked(v *view) *discoveryv3.Resource {
	shared := v.e.currentResource()
	if kind := v.e.key.Kind; cl.offers.omit == nil || kind != WildcardCluster && kind != OnDemandCluster || cl.mayOfferLocked() {
		return shared
	}
	r, err := editCopy(shared, cl.offers.omit)
	if err != nil || bytes.Equal(r.GetResource().GetValue(), shared.GetResource().GetValue()) {
		return shared
	}
	r.Version += omittedMark
	if !slices.Contains(cl.offers.omitted, v) {
		cl.offers.omitted = append(cl.offers.omitted, v)
	}
	return r
}

// mayOfferLocked reports whether this Envoy is known to use no listener of v0.6.0. A reconnecting Envoy tells that within moments,
// and a cluster carries no call before the ADS stream has delivered its endpoints.
func (cl *client) mayOfferLocked() bool {
	if cl.service == OnDemand {
		return slices.ContainsFunc(cl.partnersLocked(), func(ads *client) bool { return ads.pairsLocked(cl) && ads.mayOfferLocked() })
	}
	clusters := cl.subs[WildcardCluster]
	isStarting := cl.offers.listeners == listenersUnknown && clusters != nil && !clusters.resumed
	return isStarting || cl.offers.listeners == listenersCurrent
}

// updateOffersLocked follows the age of the client's listeners after a request.
func (st *Stream) updateOffersLocked(sub *subscription) {
	cl, c := st.client, st.cache
	if cl.offers.omit == nil || cl.service != ADS || cl.offers.listeners > listenersOld {
		return
	}
	switch {
	case sub.kind != Listener:
	case sub.holdsOldListener():
		cl.offers.listeners = listenersOld
	case cl.offers.listeners == listenersUnknown:
		cl.offers.listeners = listenersCurrent
	default:
		cl.offers.listeners = listenersReplaced
		c.clock.AfterFunc(c.offerDelay, func() {
			c.mu.Lock()
			defer c.flushAndUnlock()
			cl.offers.listeners = listenersCurrent
			cl.resendOmittedLocked()
		})
	}
	cl.resendOmittedLocked()
}

func (s *subscription) holdsOldListener() bool {
	for _, v := range s.views {
		if v.acked != versionUnknown && v.acked != versionGone && !strings.HasSuffix(v.acked, listenerMark) {
			return true
		}
	}
	return false
}

// resendOmittedLocked sends the clusters of both of this Envoy's streams again, if they may now have their offers.
func (cl *client) resendOmittedLocked() {
	for _, stream := range append([]*client{cl}, cl.partnersLocked()...) {
		if len(stream.offers.omitted) == 0 || !stream.mayOfferLocked() {
			continue
		}
		for _, v := range stream.offers.omitted {
			if !v.gone {
				v.forceResend()
				v.markDirty()
			}
		}
		stream.offers.omitted = nil
	}
}
