package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/handover"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/host/sendbuffer"
	"github.com/portolan-mesh/portolan/registrar/internal/host/unixsocket"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/podnet"
)

// nodeKernel is what the registrar found out about the kernel when it started.
type nodeKernel struct {
	resource.Kernel

	// smallBuffers and noReset explain a missing feature, or are nil.
	smallBuffers, noReset error
}

// probeKernel tests the kernel. xdsGroup is --xds-socket-gid, which only an Envoy without root privileges needs.
func probeKernel(ctx context.Context, xdsGroup int) nodeKernel {
	k := nodeKernel{noReset: podnet.ExplainProbe(podnet.NewMonitor().Probe(ctx))}
	k.LacksReset, k.LacksIPv6 = k.noReset != nil, !hasIPv6Sockets()
	k.NeedsForcedBuffer, k.smallBuffers = chooseSendBuffer(sendbuffer.Probe(resource.SendBuffer), xdsGroup == unixsocket.Keep)
	return k
}

// chooseSendBuffer reports whether Envoy must force the size of its send buffers. The error means that they stay too small.
func chooseSendBuffer(method sendbuffer.Method, isEnvoyRoot bool) (force bool, err error) {
	if force = method == sendbuffer.Forced && isEnvoyRoot; force || method == sendbuffer.Plain {
		return force, nil
	}
	return false, fmt.Errorf("net.core.wmem_max limits Envoy's send buffers, so raw TCP streams of a few hundred kilobytes can lose their end, "+
		"and connections over long links are slow: %w",
		model.Fix(fmt.Sprintf("set it to %d on the host, and restart the registrar and Envoy", resource.SendBuffer/2)))
}

func hasIPv6Sockets() bool {
	fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err == nil {
		_ = unix.Close(fd)
	}
	return err == nil
}

// checkKernel returns the optional features that the kernel lacks.
func (d *daemon) checkKernel() error {
	return errors.Join(handover.CheckMigration(os.DirFS("/")), d.kernel.noReset, d.kernel.smallBuffers)
}
