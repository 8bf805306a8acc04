package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"runtime/debug"
	"sync"
	"time"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"
	"github.com/containernetworking/cni/pkg/version"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/client"
)

// capturer programs a pod's namespace.
type capturer interface {
	// Start captures the pod's traffic; its DNS only for the first capture.AliveTimeout.
	Start(netns string, cfg capture.Config) error
	Verify(netns string, cfg capture.Config) error
	Remove(netns string) error
	// Connected reports whether the pod's inbound listener has a connection.
	Connected(netns string) (bool, error)
	// Deliver waits until Envoy has passed on what the pod wrote at the given addresses, or at all addresses if there are
	// none. It returns the peers whose connections it had to reset instead. postpone is connection.Delivery.Postpone.
	Deliver(netns string, at []netip.Addr, postpone func(peer netip.Addr) bool) (cut []netip.AddrPort, err error)
	// Disconnect resets the mesh's connections to and from the given addresses, or all of them if there are no
	// addresses, and refuses new ones. A namespace that no longer exists is not an error.
	Disconnect(netns string, to []netip.Addr) error
	// RedirectDNS captures DNS for another capture.AliveTimeout.
	RedirectDNS(netns string) error
}

// plugin is one run of one command.
type plugin struct {
	log     *slog.Logger
	capture capturer
	now     func() time.Time

	// result is what a successful command prints; empty for all but ADD and VERSION.
	result []byte
	// configVersion is the configuration's version, for error documents, once it is known.
	configVersion string
	// settled is true while DEL must succeed. Errors from skel are then ignored.
	settled bool
}

// supportedVersions lists the versions of the specification that the plugin supports.
func supportedVersions() version.PluginInfo {
	return version.PluginSupports(cniv1.Versions()...)
}

// main runs the command, writes at most one document to stdout and returns the exit code.
func (p *plugin) main(command string, stdout io.Writer) int {
	failure := p.runCommand(command)
	document := p.result
	if failure != nil {
		document = p.errorDocument(failure)
	}
	failpoint("print")
	if len(document) > 0 {
		if _, err := stdout.Write(append(bytes.TrimSpace(document), '\n')); err != nil {
			p.log.Error("result cannot be written", "error", err)
			return 1
		}
	}
	if failure != nil {
		return 1
	}
	return 0
}

// runCommand runs the command. A panic becomes an error document, and its stack is logged.
func (p *plugin) runCommand(command string) (failure *types.Error) {
	defer func() {
		if cause := recover(); cause != nil {
			p.log.Error("panic", "cause", cause, "stack", string(debug.Stack()))
			failure = types.NewError(types.ErrInternal, fmt.Sprintf("portolan panicked: %v: please report it", cause), "the stack is on standard error")
			if p.settled {
				failure = nil
			}
		}
	}()
	if command == "VERSION" { // skel would print to the guarded descriptor
		var out bytes.Buffer
		if err := supportedVersions().Encode(&out); err != nil {
			return types.NewError(types.ErrIOFailure, err.Error(), "")
		}
		p.result = out.Bytes()
		return nil
	}
	failure = skel.PluginMainFuncsWithError(skel.CNIFuncs{
		Add: p.recordVersion(p.add), Del: p.recordVersion(p.del), Check: p.recordVersion(p.check), GC: p.recordVersion(p.gc), Status: p.recordVersion(p.status),
	}, supportedVersions(), "CNI plugin portolan "+lookupRelease()+": puts pods into the mesh; it is run by a container runtime")
	if failure != nil && p.settled {
		p.log.Warn("error ignored because DEL has completed", "code", failure.Code, "message", failure.Msg)
		return nil
	}
	return failure
}

// recordVersion returns a command that first stores the configuration's version.
func (p *plugin) recordVersion(command func(*skel.CmdArgs) error) func(*skel.CmdArgs) error {
	return func(args *skel.CmdArgs) error {
		v, err := (&version.ConfigDecoder{}).Decode(args.StdinData)
		if err != nil {
			return types.NewError(types.ErrDecodingFailure, err.Error(), "")
		}
		p.configVersion = v
		return command(args)
	}
}

// errorDocument returns the specification's error object. The library's type has no
// version.
func (p *plugin) errorDocument(e *types.Error) []byte {
	document, err := json.MarshalIndent(struct {
		CNIVersion string `json:"cniVersion,omitempty"`
		Code       uint   `json:"code"`
		Msg        string `json:"msg"`
		Details    string `json:"details,omitempty"`
	}{p.configVersion, e.Code, e.Msg, e.Details}, "", "    ")
	if err != nil { // strings and numbers cannot fail to marshal
		p.log.Error("error document", "error", err)
		return nil
	}
	return document
}

// cniError converts the error of a command into a CNI error.
func cniError(err error) *types.Error {
	if e, ok := errors.AsType[*types.Error](err); ok {
		return e
	}
	if f, ok := errors.AsType[*client.Failure](err); ok {
		return f.CNI()
	}
	if f, ok := errors.AsType[*capture.FeatureError](err); ok {
		return types.NewError(client.CodeKernelFeature, f.Error(), err.Error())
	}
	if m, ok := errors.AsType[*capture.MissingError](err); ok {
		return types.NewError(client.CodeRulesMissing, m.Error(), "")
	}
	return types.NewError(types.ErrIOFailure, err.Error(), "")
}

// recoverPanic runs fn and converts a panic into an error. An unrecovered panic in a goroutine would terminate the
// process without an error document.
func recoverPanic(fn func() error) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = types.NewError(types.ErrInternal, fmt.Sprintf("portolan panicked: %v: please report it", cause), string(debug.Stack()))
		}
	}()
	return fn()
}

// inBackground runs fn in a goroutine and returns a function that waits for its result.
func inBackground[T any](fn func() (T, error)) func() (T, error) {
	wait := sync.OnceValues(func() (out T, err error) {
		err = recoverPanic(func() (err error) {
			out, err = fn()
			return err
		})
		return out, err
	})
	go func() { _, _ = wait() }()
	return wait
}
