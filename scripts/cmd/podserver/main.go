package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
)

// usageError is an error in the arguments; the program then exits with 2.
type usageError struct{ error }

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// run runs the program with these arguments and streams, and returns its exit code.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	err := dispatchCommand(ctx, args, stdout)
	var usage usageError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &usage):
		fmt.Fprintln(stderr, "podserver:", err)
		return 2
	default:
		fmt.Fprintln(stderr, "podserver:", err)
		return 1
	}
}

// command is one of podserver's commands.
type command struct {
	name, arguments, summary string
	// define adds the command's flags and returns the function that runs it.
	define func(*flag.FlagSet) func(context.Context, []string, io.Writer) error
}

func listCommands() []command {
	return []command{
		{"serve", "PROTOCOL:PORT[,delay=3s][,bind=ADDRESS][,needs=URL][,fail=PERCENT]...", "serve http, h2 or tcp ports", serveCommand},
		{"get", "URL...", "send HTTP requests and count the responses", getCommand},
		{"grpc", "HOST:PORT", "call the gRPC health service", grpcCommand},
		{"streams", "serve PORT | call TARGET REQUEST COUNT", "serve or call the gRPC streams that the tests of other libraries have too", streamsCommand},
		{"call", "PROTOCOL://HOST[:PORT][/PATH]?rate=N[&hold=2s][&every=1s][&calls=N][&open=N][&fresh=true][&header=NAME]...", "call servers at a steady rate and print every call", callCommand},
		{"tcp", "HOST:PORT [LINE]", "read the banner, send a line and read it back", tcpCommand},
		{"reach", "http://HOST:PORT/PATH|tcp://HOST:PORT/LINE...", "call each URL once, concurrently, and list the servers that responded", reachCommand},
		{"lookup", "NAME", "query the resolver in /etc/resolv.conf", lookupCommand},
	}
}

// commandHint is the advice in the error for a missing or unknown command.
const commandHint = "want serve, get, grpc, call, tcp, reach or lookup; see podserver --help"

func dispatchCommand(ctx context.Context, args []string, stdout io.Writer) error {
	if len(args) == 0 {
		return usageError{errors.New(commandHint)}
	}
	switch args[0] {
	case "help", "-h", "-help", "--help":
		return printUsage(stdout)
	}
	i := slices.IndexFunc(listCommands(), func(c command) bool { return c.name == args[0] })
	if i < 0 {
		return usageError{fmt.Errorf("unknown command %q: %s", args[0], commandHint)}
	}
	chosen := listCommands()[i]
	flags := flag.NewFlagSet(chosen.name, flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	run := chosen.define(flags)
	switch err := flags.Parse(args[1:]); {
	case errors.Is(err, flag.ErrHelp):
		return chosen.printHelp(stdout, flags)
	case err != nil:
		return usageError{fmt.Errorf("%s: %w", chosen.name, err)}
	}
	return run(ctx, flags.Args(), stdout)
}

// printUsage prints all commands.
func printUsage(w io.Writer) error {
	var text strings.Builder
	text.WriteString("usage: podserver COMMAND [FLAGS] ARGUMENTS\n\n")
	for _, c := range listCommands() {
		fmt.Fprintf(&text, "  %s %s\n        %s\n", c.name, c.arguments, c.summary)
	}
	text.WriteString("\npodserver COMMAND --help lists its flags.\n")
	_, err := io.WriteString(w, text.String())
	return err
}

// printHelp prints one command with its flags.
func (c command) printHelp(w io.Writer, flags *flag.FlagSet) error {
	var text strings.Builder
	fmt.Fprintf(&text, "usage: podserver %s [FLAGS] %s\n\n%s\n\n", c.name, c.arguments, c.summary)
	flags.SetOutput(&text)
	flags.PrintDefaults()
	_, err := io.WriteString(w, text.String())
	return err
}

// printJSON writes v as one line.
func printJSON(w io.Writer, v any) error {
	return json.NewEncoder(w).Encode(v)
}
