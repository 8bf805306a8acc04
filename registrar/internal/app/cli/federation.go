package cli

import (
	"errors"
	"fmt"
	"net/url"

	"github.com/spf13/cobra"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status/adminclient"
)

// NewFederationCommand returns `registrar federation`, with the subcommands that query a running registrar.
func NewFederationCommand(s process.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "federation",
		Short: "federate with other meshes",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return errors.Join(cmd.Usage(), errors.New("a command is required"))
		},
	}
	var socket string
	asking := []*cobra.Command{{
		Use:   "roots",
		Short: "print this mesh's root certificates as PEM",
		Long:  "Prints this mesh's root certificates as PEM, for the field roots of the other mesh's configuration.",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			roots, err := adminclient.Fetch(cmd.Context(), socket, status.RootsPath)
			if err == nil {
				_, err = s.Out.Write(roots)
			}
			return err
		},
	}, {
		Use:   "offer PEER",
		Short: "print the services that a peer may call, as JSON",
		Long: "Prints the services that a peer of the configuration may call, as JSON, for the field services of the\n" +
			"peer's configuration. It is needed for peers without a session. Exported services that cannot be\n" +
			"called now are listed on standard error.",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var doc status.OfferList
			if _, err := adminclient.FetchJSON(cmd.Context(), socket, status.OffersPath+url.PathEscape(args[0]), &doc); err != nil {
				return err
			}
			for _, p := range doc.Problems {
				fmt.Fprintf(s.Err, "registrar: %s\n", p)
			}
			_, err := s.Out.Write([]byte(doc.Services))
			return err
		},
	}}
	for _, one := range asking {
		one.Flags().StringVar(&socket, "admin-socket", flags.DefaultAdminSocket, "the registrar's admin socket")
		cmd.AddCommand(one)
	}
	return cmd
}
