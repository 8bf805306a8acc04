package destinations

import (
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// refusalsSuffix follows layout.pin in the pin of the map that counts the refused connections. That map's key is the
	// client's key followed by the destination's key.
	refusalsSuffix = "-refusals"
	// maxRefusals limits the pairs of client and destination that are counted between two calls of TakeRefusals.
	maxRefusals = 1 << 14
)

// countRefusal returns the instructions that count a packet to the destination at stackKey. Only the first packet of a
// connection passes the chain with the programs.
func countRefusal(refusals *ebpf.Map) asm.Instructions {
	return slices.Concat(
		copyFromPacket(asm.Mov.Imm(asm.R2, 0), stackByte, 1),           // loadSource needs the IP version
		asm.Instructions{asm.StoreImm(asm.RFP, stackTCP, 0, asm.Word)}, // and takes the client's port from here
		loadSource(),
		copyKey(asm.RFP, stackClient+keySize, asm.RFP, stackKey),
		clearValue(),
		putValue(selectMap(refusals), stackClient, ebpf.UpdateNoExist),
		callWithKey(asm.FnMapLookupElem, selectMap(refusals), stackClient),
		asm.Instructions{asm.JEq.Imm(asm.R0, 0, labelMatch), asm.Mov.Imm(asm.R1, 1), asm.StoreXAdd(asm.R0, asm.R1, asm.DWord)},
	)
}

// TakeRefusals returns the connections to model.Refused entries since the last call. It does not open the table, and makes
// one system call if there are none.
func (t *Table) TakeRefusals() (out []model.RefusedDials) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.refusals == nil {
		return nil
	}
	var pair [2]key
	var count uint64
	counts := map[[2]key]uint64{}
	for entries := t.refusals.Iterate(); entries.Next(&pair, &count); { // after an error, the rest stays for the next call
		counts[pair] = count
	}
	for pair, count := range counts {
		// Hash maps lack the first operation before Linux 5.14, which therefore loses the connections since the iteration.
		if t.refusals.LookupAndDelete(&pair, &count) == nil || t.refusals.Delete(&pair) == nil {
			out = append(out, model.RefusedDials{From: pair[0].decode().Addr(), To: pair[1].decode(), Count: count})
		}
	}
	return out
}
