package destinations

import (
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// pinPrefix starts the name of every pin.
const pinPrefix = "destinations-"

// layout holds what differs between the destination map and the port map.
type layout struct {
	// pin is the map's pin, and starts the names of the programs' pins. Existing pins are reused as they are, so a
	// change to the map's keys, values or capacity, or to the programs, needs a new version in this name.
	pin string
	// capacity is the maximum number of entries. Only the hash buckets, 16 bytes per entry, are allocated in advance.
	capacity uint32
	// selects holds the destination that each program selects, by the program's name.
	selects map[string]model.Destination
	// observes is set if the programs include capture.ProgramObserve.
	observes bool
	// probe checks that the kernel accepts the rules that use the programs with this path prefix.
	probe func(programs string) error
	// fullHint names the entries of a full map, and the fix.
	fullHint string
}

func newServicesLayout() layout {
	return layout{
		pin: pinPrefix + "v1", capacity: 1 << 19, probe: capture.ProbeServices, observes: true,
		selects: map[string]model.Destination{
			capture.ProgramRefused: model.Refused,
			capture.ProgramHTTP:    model.ToServiceHTTP,
			capture.ProgramTCP:     model.ToServiceTCP,
			capture.ProgramPod:     model.ToPod,
		},
		fullHint: "Service ports, pod IPs and closed ports: use the mesh for the Services of fewer namespaces",
	}
}

func newPortsLayout() layout {
	return layout{
		pin: capture.PortMapPin, capacity: 1 << 17, probe: capture.ProbePortMap,
		selects:  map[string]model.Destination{capture.ProgramRefused: model.Refused, capture.ProgramTCP: model.ToMeshTCP},
		fullHint: "entries, two for each tcp port: declare fewer ports as tcp",
	}
}
