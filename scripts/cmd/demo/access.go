package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"syscall"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

const vaultURL = "http://vault.aether.internal/"

// checkDeniedCaller calls the vault from a pod that its access rule does not list.
func (sc *scene) checkDeniedCaller() check {
	const expected = "403 not allowed"
	return check{
		description: "curl " + vaultURL + " (from " + sc.both.Spec.Name + ")",
		expected:    expected,
		run: func(ctx context.Context) (string, bool) {
			got, err := sc.both.Curl(ctx, vaultURL)
			if err != nil {
				return err.Error(), false
			}
			received := got.String() + " " + got.Reason
			return received, received == expected
		},
	}
}

// checkDeniedPlaintext connects to the vault's own address. The connection bypasses the mesh, and so has no identity.
func (sc *scene) checkDeniedPlaintext() check {
	address := netip.AddrPortFrom(sc.vault.IP(), 8080).String()
	return check{
		description: fmt.Sprintf("nc %s (the vault's pod IP, in plaintext)", address),
		expected:    syscall.ECONNREFUSED.Error(),
		run: func(ctx context.Context) (string, bool) {
			ctx, cancel := context.WithTimeout(ctx, readyTimeout)
			defer cancel()
			conn, err := node.Dial(ctx, sc.client.Netns, "tcp", address)
			if err != nil {
				return err.Error(), errors.Is(err, syscall.ECONNREFUSED)
			}
			_ = conn.Close()
			return "connected", false
		},
	}
}
