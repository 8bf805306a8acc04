package report

import (
	"context"
	"fmt"
	"net"
	"net/netip"

	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/console"
)

const defaultConsole = "127.0.0.1:15074"

// AddAddressFlag adds the flag for the address of the console.
func AddAddressFlag(f *pflag.FlagSet, address *string) {
	f.StringVar(address, "address", defaultConsole, "loopback address of the pages; port 0 selects a free port")
}

// ServeConsole serves the pages until ctx is canceled.
func ServeConsole(ctx context.Context, s process.Streams, address string, source console.Source) error {
	ap, err := netip.ParseAddrPort(address)
	if err != nil || !ap.Addr().IsLoopback() {
		return fmt.Errorf("--address %q: must be a loopback address with a port, such as %s", address, defaultConsole)
	}
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", address)
	if err != nil {
		return fmt.Errorf("--address %s: %w; use a free address, or port 0", address, err)
	}
	server := console.NewServer(source)
	go server.Run(ctx)
	fmt.Fprintf(s.Out, "http://%s/ shows the mesh until Ctrl-C\n", l.Addr())
	return process.Serve(ctx, l, server)
}
