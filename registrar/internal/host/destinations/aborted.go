package destinations

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
)

// abortPin is the pin of capture.Config.AbortProgram, which both tables provide. A changed program needs a new version.
const abortPin = pinPrefix + "aborted-v1"

// pinAborted pins that program, unless it is there. The pin appears only if the kernel accepts the rules that use it.
func (t *Table) pinAborted() error {
	path, candidate := filepath.Join(t.dir, abortPin), filepath.Join(t.dir, t.pin+"-candidate")
	if exists(path) {
		return nil
	}
	fields, err := findSocketFields()
	if err != nil {
		return fmt.Errorf("read the kernel's types (CONFIG_DEBUG_INFO_BTF): %w", err)
	}
	// The kernel lets a program read its structures only under a license that is compatible with the GPL.
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: "portolan_abort", Type: ebpf.SocketFilter, License: "Dual MIT/GPL", Instructions: buildAborted(fields)})
	if err != nil {
		return explainError("load the BPF program "+path, err)
	}
	_ = os.Remove(candidate) // a registrar that was killed may have left it
	if err := errors.Join(program.Pin(candidate), program.Close()); err != nil {
		return err
	}
	if err := capture.ProbeAborts(candidate); err != nil {
		return errors.Join(err, os.Remove(candidate))
	}
	return os.Rename(candidate, path)
}

// AbortProgram returns the value for capture.Config.AbortProgram, or "" if Open has not provided the program. The table may
// be nil.
func (t *Table) AbortProgram() string {
	if t == nil {
		return ""
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.programs == "" || t.abortFailure != nil {
		return ""
	}
	return filepath.Join(t.dir, abortPin)
}

// socketFields holds the offsets of one-byte fields in the kernel's struct tcp_sock.
type socketFields struct {
	state, shutdown, retransmits int16
}

func findSocketFields() (fields socketFields, err error) {
	types, err := btf.LoadKernelSpec()
	if err != nil {
		return fields, err
	}
	var socket *btf.Struct
	if err := types.TypeByName("tcp_sock", &socket); err != nil {
		return fields, err
	}
	for name, field := range map[string]*int16{"skc_state": &fields.state, "sk_shutdown": &fields.shutdown, "icsk_retransmits": &fields.retransmits} {
		offset, ok := findByte(socket, name)
		if !ok {
			return fields, fmt.Errorf("struct tcp_sock has no byte named %s", name)
		}
		*field = int16(offset.Bytes())
	}
	return fields, nil
}

// findByte returns the offset of a one-byte member, which can be in a nested struct or union.
func findByte(t btf.Type, name string) (btf.Bits, bool) {
	var members []btf.Member
	switch t := btf.UnderlyingType(t).(type) {
	case *btf.Struct:
		members = t.Members
	case *btf.Union:
		members = t.Members
	}
	for _, m := range members {
		if m.Name == name {
			size, err := btf.Sizeof(m.Type)
			return m.Offset, err == nil && size == 1 && m.BitfieldSize == 0
		}
		if offset, ok := findByte(m.Type, name); ok {
			return m.Offset + offset, true
		}
	}
	return 0, false
}

// buildAborted returns a socket filter that accepts a packet if its socket has sent the first FIN, and can no longer
// receive. That is the case after close, but not after shutdown.
//
// Nobody acknowledges a FIN that was turned into a reset, so the socket repeats it. After maxResets the filter lets the
// FIN pass. The application's socket is gone by then, so the kernel responds with a reset, which frees Envoy's socket.
func buildAborted(fields socketFields) asm.Instructions {
	const (
		offsetSocket    = 168 // sk in struct __sk_buff
		receiveShutdown = 1   // RCV_SHUTDOWN
		maxResets       = 2
	)
	return asm.Instructions{
		asm.LoadMem(asm.R1, asm.R1, offsetSocket, asm.DWord),
		asm.JEq.Imm(asm.R1, 0, labelNoMatch),
		asm.FnSkcToTcpSock.Call(),
		asm.JEq.Imm(asm.R0, 0, labelNoMatch),
		asm.LoadMem(asm.R1, asm.R0, fields.state, asm.Byte),
		asm.JNE.Imm(asm.R1, unix.BPF_TCP_FIN_WAIT1, labelNoMatch),
		asm.LoadMem(asm.R1, asm.R0, fields.retransmits, asm.Byte),
		asm.JGE.Imm(asm.R1, maxResets, labelNoMatch),
		asm.LoadMem(asm.R0, asm.R0, fields.shutdown, asm.Byte),
		asm.And.Imm(asm.R0, receiveShutdown),
		asm.Return(),
		asm.Mov.Imm(asm.R0, 0).WithSymbol(labelNoMatch),
		asm.Return(),
	}
}

// CheckAborts returns why applications get a normal end of the stream if their raw TCP connection breaks, or nil. It
// returns nil for a table that is not open.
func (t *Table) CheckAborts() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.abortFailure == nil {
		return nil
	}
	return fmt.Errorf("a raw TCP stream that is cut looks complete to its reader: %w", t.abortFailure)
}
