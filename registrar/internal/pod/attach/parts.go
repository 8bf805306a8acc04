package attach

import (
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/problems"
)

// parts are the components of a Manager. Each depends only on the table and on the parts that are listed before it.
type parts struct {
	keys          *keyLocks
	admitter      *admitter
	prerequisites *prerequisites
	files         *pluginFiles
	filters       *filterWriter
	markers       *markerWriter
	captures      *captureWriter
	endpoints     *endpointWriter
	listeners     *podListeners
	enforcer      *enforcer
	ports         *portUpdater
	late          *lateResets
	transitions   *transitions
	strays        *strayCaptures
	missed        *missedPods
}

func newParts(cfg Config, pods *table, tracker *problems.Tracker, tasks *backgroundTasks) parts {
	standalone := cfg.Workloads == nil
	p := parts{keys: &keyLocks{}}
	p.admitter = &admitter{
		rules: admission.Rules{
			TrustDomain: cfg.TrustDomain, ServiceRanges: cfg.ServiceRanges, Bypass: cfg.Bypass, ProbeServices: cfg.ProbeServices, PortMode: cfg.PortMode,
		},
		workloads: cfg.Workloads, isListed: cfg.IsListed, now: cfg.Now,
	}
	p.prerequisites = &prerequisites{probe: cfg.Probe, mesh: cfg.Mesh, names: cfg.Names}
	p.files = &pluginFiles{netnsDir: cfg.NetnsDir, spoolDir: cfg.SpoolDir, table: pods, pins: cfg.Pins, log: cfg.Log, now: cfg.Now}
	p.filters = &filterWriter{table: pods, kernel: cfg.Filters, log: cfg.Log, written: inbound.Tokens{}}
	p.markers = &markerWriter{table: pods, rules: cfg.Rules, mode: cfg.PortMode}
	p.captures = &captureWriter{table: pods, keys: p.keys, markers: p.markers, mesh: cfg.Mesh, rules: cfg.Rules, log: cfg.Log, tasks: tasks}
	p.endpoints = &endpointWriter{
		table: pods, problems: tracker, mode: cfg.PortMode,
		registry: cfg.Registry, log: cfg.Log, now: cfg.Now, node: cfg.Node, standalone: standalone, locality: cfg.Locality,
	}
	p.listeners = &podListeners{
		table: pods, keys: p.keys, endpoints: p.endpoints,
		mesh: cfg.Mesh, identities: cfg.Identities, names: cfg.Names, tap: cfg.Tap, outside: cfg.Outside, readiness: cfg.Readiness, rules: cfg.Rules,
		log: cfg.Log, now: cfg.Now, standalone: standalone, hopsChanged: make(chan struct{}, 1),
	}
	p.enforcer = &enforcer{
		table: pods, keys: p.keys, filters: p.filters, problems: tracker, listeners: p.listeners, tasks: tasks,
		mesh: cfg.Mesh, budget: cfg.RuleBudget, pins: cfg.Pins, log: cfg.Log, now: cfg.Now, standalone: standalone,
	}
	p.ports = &portUpdater{
		table: pods, keys: p.keys, admitter: p.admitter, listeners: p.listeners, captures: p.captures, enforcer: p.enforcer,
		endpoints: p.endpoints, problems: tracker, tasks: tasks, log: cfg.Log, drainWait: cfg.DrainWait,
	}
	p.late = &lateResets{
		table: pods, rules: p.admitter.rules, mesh: cfg.Mesh, registry: cfg.Registry, plaintext: cfg.Plaintext,
		repeatDelay: cfg.SweepInterval, log: cfg.Log, now: cfg.Now, stayedOut: map[string]bool{},
	}
	p.transitions = &transitions{
		table: pods, keys: p.keys, admitter: p.admitter, prerequisites: p.prerequisites, listeners: p.listeners,
		captures: p.captures, enforcer: p.enforcer, endpoints: p.endpoints, ports: p.ports, late: p.late, problems: tracker,
		mesh: cfg.Mesh, names: cfg.Names, readiness: cfg.Readiness, connections: cfg.Connections,
		log: cfg.Log, now: cfg.Now, standalone: standalone, tasks: tasks,
	}
	p.strays = &strayCaptures{
		table: pods, keys: p.keys, admitter: p.admitter, filters: p.filters,
		sandboxes: cfg.Sandboxes, rules: cfg.Rules, pins: cfg.Pins, log: cfg.Log, netnsDir: cfg.NetnsDir,
		strayFree: map[model.AttachmentKey]bool{},
	}
	p.missed = &missedPods{
		uncertified: map[string]bool{},
		admitter:    p.admitter, prerequisites: p.prerequisites, problems: tracker,
		sandboxes: cfg.Sandboxes, log: cfg.Log, adoptionWanted: make(chan struct{}, 1),
	}
	return p
}
