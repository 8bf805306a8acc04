package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/client"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/netconf"
	"github.com/portolan-mesh/portolan/plugins/portolan/internal/pin"
)

const (
	// checkAttempts and checkRetryInterval give the registrar time to program the TCP ports that it reported in its
	// response.
	checkAttempts      = 5
	checkRetryInterval = 100 * time.Millisecond
)

// checking is one CHECK.
type checking struct {
	plugin *plugin
	conf   netconf.Config
	args   *skel.CmdArgs
	key    *cniv1.Attachment
	base   string // the pin's name
	netns  *pin.Namespace
	// attached is true if ADD attached the pod. expected is true if the pod's annotations opt in.
	attached, expected bool
}

// check implements CHECK. It verifies that the registrar knows the pod, that the pod's namespace is pinned, and
// that the namespace has the rules that the registrar expects. A pod that was passed through or started unmeshed
// passes. While the registrar is unavailable, only the pin is checked, because CRI-O calls CHECK right after ADD
// and for every pod at its own startup, and recreates each pod whose CHECK fails.
func (p *plugin) check(args *skel.CmdArgs) error {
	deadline := p.now()
	conf, err := netconf.Parse(args.StdinData)
	if err != nil {
		return err
	}
	deadline = deadline.Add(conf.Timeout)
	if _, err := conf.Previous(); err != nil {
		return err
	}
	netns, err := openPodNetns(args)
	if err != nil {
		return err
	}
	defer func() { _ = netns.Close() }()
	cniArgs, err := netconf.ParseArgs(args.Args)
	if err != nil {
		return err
	}
	c := &checking{
		plugin: p, conf: conf, args: args, netns: netns,
		key: &cniv1.Attachment{ContainerId: args.ContainerID, Ifname: args.IfName},
	}
	if c.base, err = spool.Base(c.key); err != nil {
		return types.NewError(types.ErrInvalidEnvironmentVariables, err.Error(), "")
	}
	decision, _ := conf.Decide(cniArgs)
	c.expected, c.attached = decision == netconf.Join, isAttached(conf, c.key)
	if decision == netconf.Pass && !c.attached {
		return nil
	}
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	if err := c.run(ctx); err != nil {
		return cniError(err)
	}
	return nil
}

func (c *checking) run(ctx context.Context) error {
	response, err := c.queryRegistrar(ctx)
	if failure, ok := errors.AsType[*client.Failure](err); ok {
		switch {
		case !failure.Refused():
			return c.checkPin()
		case !c.attached && !c.expected && status.Code(failure.Err) == codes.NotFound:
			return nil // started unmeshed, which is allowed without an opt-in
		}
	}
	if err != nil || !response.GetMeshed() {
		return err
	}
	if err := c.checkPin(); err != nil {
		return err
	}
	cfg, err := capture.FromProto(response.GetCapture())
	if err != nil {
		return err
	}
	return c.verifyCapture(ctx, cfg)
}

// checkPin checks the pin of a pod that ADD attached; other pods have none.
func (c *checking) checkPin() error {
	path := pin.Path(c.conf.NetnsDir, c.base)
	if id, err := pin.Identify(path); c.attached && (err != nil || id != c.netns.ID) {
		return types.NewError(client.CodeRulesMissing,
			fmt.Sprintf("pin %s is missing or refers to another network namespace: delete the pod, so that it is recreated", path), "")
	}
	return nil
}

func (c *checking) queryRegistrar(ctx context.Context) (*cniv1.CheckResponse, error) {
	registrar, err := client.New(c.conf.Socket)
	if err != nil {
		return nil, err
	}
	defer func() { _ = registrar.Close() }()
	return registrar.Check(ctx, &cniv1.CheckRequest{Attachment: c.key, PortMapUsable: capture.IsPortMapVisible(c.conf.NetnsDir)})
}

// verifyCapture compares the rules. It tries again if a TCP port is missing.
func (c *checking) verifyCapture(ctx context.Context, cfg capture.Config) error {
	for attempt := 1; ; attempt++ {
		err := c.plugin.capture.Verify(c.netns.Path(), cfg)
		missing, ok := errors.AsType[*capture.MissingError](err)
		if !ok {
			return err
		}
		missing.NetNS = c.args.Netns
		if missing.Kind != "element" || attempt == checkAttempts || !sleepContext(ctx, checkRetryInterval) {
			return missing
		}
	}
}

// sleepContext waits for d. It returns false if ctx is done first.
func sleepContext(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
