package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
)

// ExitError is an error that sets the process's exit status.
type ExitError struct {
	Status int
	Err    error
}

// Error returns the message to print.
func (e ExitError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e ExitError) Unwrap() error { return e.Err }

// Execute runs cmd with a context that SIGINT and SIGTERM cancel, and returns the exit status. It prints an error to
// stderr.
func Execute(cmd *cobra.Command, args []string, stdout, stderr io.Writer) int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	cmd.SetArgs(args)
	cmd.SetOut(stdout)
	cmd.SetErr(stderr)
	if err := cmd.ExecuteContext(ctx); err != nil {
		for line := range strings.Lines(err.Error()) { // joined errors have one line each
			fmt.Fprintf(stderr, "%s: %s\n", cmd.DisplayName(), strings.TrimSuffix(line, "\n"))
		}
		if e, ok := errors.AsType[ExitError](err); ok {
			return e.Status
		}
		return 1
	}
	return 0
}

// AddGroup adds subcommands, which the help lists under this title.
func AddGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title + " Commands:"})
	for _, cmd := range commands {
		cmd.GroupID = title
	}
	root.AddCommand(commands...)
}

// Streams holds the process's standard output and standard error.
type Streams struct{ Out, Err io.Writer }

// NewLogger returns a logger of the level named by text.
func NewLogger(w io.Writer, text string) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(text)); err != nil {
		return nil, fmt.Errorf("--log-level %q: use debug, info, warn or error", text)
	}
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: level})), nil
}

// IgnoreCanceled returns nil if err is a context cancellation, and otherwise err.
func IgnoreCanceled(err error) error {
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}
