package inbound

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/nft"
)

// ClientTimeout is how long the filter remembers a client after its last connection.
const ClientTimeout = 7 * 24 * time.Hour

// The limits of the sets. The kernel allocates 4/3 as many buckets, rounded up to a power of two, and scans them every
// second in every pod.
const (
	maxAdmittedClients = 768
	maxRefusedClients  = 192
	// MaxPorts limits the ports with admitted connections in Traffic.Ports, and separately those with refused ones.
	MaxPorts = 192
)

// ErrNoFilter means that a network namespace has no filter: it was never applied, or another process flushed it.
var ErrNoFilter = errors.New("table inet " + PodTable + " is missing")

// Client counts the plaintext connections from one address to one port.
type Client struct {
	Address           netip.Addr
	Port              uint16
	Admitted, Refused uint64
	// LastAdmitted and LastRefused are when the latest such connections were opened. Only Traffic.Clients has them.
	LastAdmitted, LastRefused time.Time
}

// Traffic counts the plaintext connections to a pod since its filter was created. It excludes probes, loopback and the
// mesh's ports. A connection counts as admitted when a listener answers it, and again if that answer is retransmitted.
type Traffic struct {
	// Clients are sorted by port and address. Their number is limited, and each expires after ClientTimeout.
	Clients []Client
	// Ports have no Address, and are sorted. Their number is limited separately, and they never expire.
	Ports []Client
	// Admitted and Refused are the totals, including the connections that exceeded those limits.
	Admitted, Refused uint64
	// Full reports that admitted connections may be missing from Clients or Ports. Refused connections have separate
	// limits and do not set it, so that a refused client cannot hide the admitted clients.
	Full bool
	// RefusedFull is like Full, for refused connections.
	RefusedFull bool
}

// tally is the counter and the sets for one verdict.
type tally struct {
	name       string
	maxClients uint32
}

func admittedTally() tally { return tally{"admitted", maxAdmittedClients} }
func refusedTally() tally  { return tally{"refused", maxRefusedClients} }

// listSets returns the set of ports first.
func (t tally) listSets() []nftables.Set {
	return []nftables.Set{t.portSet(), t.clientSet(true), t.clientSet(false)}
}

func (t tally) clientSet(v4 bool) nftables.Set {
	name, address := t.name+"6", nftables.TypeIP6Addr
	if v4 {
		name, address = t.name+"4", nftables.TypeIPAddr
	}
	// The flag Concatenation is only needed for ranges, and kernels before 5.6 reject it.
	return nftables.Set{
		Name: name, KeyType: nftables.MustConcatSetType(address, nftables.TypeInetService),
		Dynamic: true, Size: t.maxClients, HasTimeout: true, Timeout: ClientTimeout,
	}
}

func (t tally) portSet() nftables.Set {
	return nftables.Set{Name: t.name + "_ports", KeyType: nftables.TypeInetService, KeyByteOrder: binaryutil.BigEndian, Dynamic: true, Size: MaxPorts}
}

// buildRules returns the rules that count a packet. None has a verdict, because a full set aborts its rule.
func (t tally) buildRules(loadClient func(v4 bool) []expr.Any, portOffset uint32) []rule {
	record := func(set nftables.Set, portRegister uint32) []expr.Any {
		return []expr.Any{
			nft.LoadTransport(portRegister, portOffset, 2),
			&expr.Dynset{SrcRegKey: unix.NFT_REG_1, SetName: set.Name, Operation: unix.NFT_DYNSET_OP_UPDATE, Exprs: []expr.Any{&expr.Counter{}}},
		}
	}
	tcp := nft.MatchL4Proto(unix.IPPROTO_TCP)
	return []rule{
		newRule("total", increment(t.name)),
		newRule("by port", tcp, record(t.portSet(), unix.NFT_REG_1)),
		// The port's register follows the address, which starts at NFT_REG_1.
		newRule("by client", tcp, nft.MatchFamily(true), loadClient(true), record(t.clientSet(true), unix.NFT_REG32_01)),
		newRule("by client", tcp, nft.MatchFamily(false), loadClient(false), record(t.clientSet(false), unix.NFT_REG_2)),
	}
}

func increment(counter string) []expr.Any {
	return []expr.Any{&expr.Objref{Type: unix.NFT_OBJECT_COUNTER, Name: counter}}
}

// ReadTraffic returns the counts of the filter in the namespace at path. The error wraps ErrNoFilter if there is no
// filter, and fs.ErrNotExist if the namespace no longer exists.
func ReadTraffic(path string) (Traffic, error) {
	var traffic Traffic
	c, err := dialPod(path)
	if err == nil {
		traffic, err = readTraffic(c)
		err = errors.Join(err, c.CloseLasting())
	}
	if err != nil {
		return Traffic{}, fmt.Errorf("read the plaintext counts in %s: %w", path, err)
	}
	return traffic, nil
}

func readTraffic(c conn) (Traffic, error) {
	lastAdmitted, lastRefused := map[netip.AddrPort]time.Time{}, map[netip.AddrPort]time.Time{}
	admitted, full, admittedErr := admittedTally().readSets(c, lastAdmitted)
	refused, refusedFull, refusedErr := refusedTally().readSets(c, lastRefused)
	// The totals are read last, so that they are never less than the sums of the sets.
	totals, err := table{name: PodTable}.readCounters(c)
	if err = cmp.Or(err, admittedErr, refusedErr); err != nil {
		return Traffic{}, err
	}
	out := Traffic{Admitted: totals[admittedTally().name], Refused: totals[refusedTally().name], Full: full, RefusedFull: refusedFull}
	for _, client := range mergeCounts(admitted, refused) {
		if client.Address.IsValid() {
			key := netip.AddrPortFrom(client.Address, client.Port)
			client.LastAdmitted, client.LastRefused = lastAdmitted[key], lastRefused[key]
			out.Clients = append(out.Clients, client)
		} else {
			out.Ports = append(out.Ports, client)
		}
	}
	return out, nil
}

// counts holds numbers of connections by the client's address and the pod's port. A port's sum has no address.
type counts map[netip.AddrPort]uint64

func mergeCounts(admitted, refused counts) []Client {
	all := maps.Clone(admitted)
	maps.Copy(all, refused)
	var out []Client
	for key := range all {
		out = append(out, Client{Address: key.Addr(), Port: key.Port(), Admitted: admitted[key], Refused: refused[key]})
	}
	slices.SortFunc(out, func(a, b Client) int { return cmp.Or(cmp.Compare(a.Port, b.Port), a.Address.Compare(b.Address)) })
	return out
}

// readSets also adds the time of each client's latest connection to last.
func (t tally) readSets(c conn, last map[netip.AddrPort]time.Time) (out counts, full bool, err error) {
	out = counts{}
	for i, set := range t.listSets() {
		set.Table = table{name: PodTable}.toTable()
		elements, err := c.listElements(set)
		if err != nil {
			return nil, false, err
		}
		if i == 0 && len(elements) == 0 { // ports never expire, so there are no clients either
			break
		}
		full = full || len(elements) >= int(set.Size)
		for _, e := range elements {
			if key, ok := parseKey(e.Key); ok && e.Counter != nil {
				out[key] = e.Counter.Packets
				if e.Expires > 0 { // each connection restarts the timeout
					last[key] = time.Now().Add(e.Expires - ClientTimeout)
				}
			}
		}
	}
	return out, full, nil
}

// parseKey parses a port, or an address followed by a port that is padded to 4 bytes.
func parseKey(key []byte) (netip.AddrPort, bool) {
	if len(key) == 2 {
		return netip.AddrPortFrom(netip.Addr{}, binary.BigEndian.Uint16(key)), true
	}
	split := max(len(key)-4, 0)
	address, ok := netip.AddrFromSlice(key[:split])
	if !ok {
		return netip.AddrPort{}, false
	}
	return netip.AddrPortFrom(address, binary.BigEndian.Uint16(key[split:])), true
}

// readCounters returns the table's named counters. It returns ErrNoFilter if PodTable has none.
func (t table) readCounters(c conn) (map[string]uint64, error) {
	objects, err := c.GetObjects(t.toTable())
	if err != nil {
		return nil, fmt.Errorf("list counters: %w", err)
	}
	out := map[string]uint64{}
	for _, o := range objects {
		if counter, ok := o.(*nftables.CounterObj); ok {
			out[counter.Name] = counter.Packets
		}
	}
	if len(out) == 0 && t.name == PodTable {
		return nil, ErrNoFilter
	}
	return out, nil
}
