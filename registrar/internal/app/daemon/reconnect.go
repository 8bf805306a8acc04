package daemon

import (
	"cmp"
	"net/http"
	"net/netip"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/bypass"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/outdated"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

func (d *daemon) newBypassFinder() bypass.Finder {
	f := bypass.Finder{Pods: d.pods.Pods, LookupAddress: d.publisher.Kube().LookupAddress, ListConnections: d.sockets.List}
	if d.cluster != nil {
		f.LookupWorkload = d.cluster.source.Known
	}
	return f
}

func (d *daemon) newOutdatedFinder() outdated.Finder {
	return outdated.Finder{
		Envoys: d.handover, Pods: d.pods.Pods, FindWorkload: d.newBypassFinder().FindWorkload,
		LookupAddress: d.publisher.Kube().LookupAddress, Destinations: d.capture.Destinations,
	}
}

// latePlaintext implements attach.Plaintext.
type latePlaintext struct {
	bypass.Finder
	daemon *daemon
}

// InstalledAt implements attach.Plaintext. Without a DaemonSet, the mesh counts as older than every pod.
func (p latePlaintext) InstalledAt() (time.Time, bool) {
	if p.daemon.removal == nil {
		return time.Time{}, true
	}
	return p.daemon.removal.CreatedAt()
}

// TakeNewDestinations implements attach.Plaintext.
func (p latePlaintext) TakeNewDestinations() map[netip.AddrPort]time.Time {
	return p.daemon.publisher.Kube().TakeNewDestinations()
}

func (d *daemon) handleReconnect(w http.ResponseWriter, r *http.Request) {
	selector := bypass.Selector{Namespace: r.FormValue("namespace"), Client: r.FormValue("client")}
	ofOutdated := outdated.Selector{Selector: selector, OnlyRaw: r.FormValue("only-raw") == "true"}
	isOutdated, isDryRun := r.FormValue("outdated") == "true", r.FormValue("reset") != "true"
	// A working connection must not be reset while a new one would fail, and without the Services the list would be empty.
	switch problem := cmp.Or(d.publisher.Missing(), d.publisher.Kube().Problem()); {
	case problem != "":
		process.WriteJSON(w, status.BypassReport{Problems: []string{"skipped the pods on " + d.cfg.Mesh.Node + ": " + problem}})
	case isOutdated && isDryRun:
		process.WriteJSON(w, d.newOutdatedFinder().List(r.Context(), ofOutdated))
	case isOutdated:
		report := d.newOutdatedFinder().Reset(r.Context(), ofOutdated)
		for _, o := range report.Outdated {
			d.log.Info("reset outdated connections on request", "pod", o.FormatPod(), "path", o.Path, "connections", o.Connections)
		}
		process.WriteJSON(w, report)
	case isDryRun:
		process.WriteJSON(w, d.newBypassFinder().List(selector))
	default:
		report := d.newBypassFinder().Reset(selector)
		for _, b := range report.Found {
			d.log.Info("reset plaintext connections on request", "pod", b.Namespace+"/"+b.Pod, "target", b.FormatTarget(), "connections", b.Connections)
		}
		process.WriteJSON(w, report)
	}
}
