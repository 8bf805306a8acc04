package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
)

// serveTCP serves a server-first protocol. On each connection it sends a banner with the server's name, and then
// echoes its input. When ctx is canceled it closes all connections and returns.
func serveTCP(ctx context.Context, log *slog.Logger, listener net.Listener, from answer.Origin, resets bool) error {
	var open sync.WaitGroup
	defer open.Wait()
	stop := context.AfterFunc(ctx, func() { _ = listener.Close() })
	defer stop()
	for {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("accept on %s: %w", listener.Addr(), err)
		}
		log.Info("connection", "port", from.Port, "remote", conn.RemoteAddr().String())
		open.Go(func() {
			closed := context.AfterFunc(ctx, func() {
				if resets {
					_ = conn.(*net.TCPConn).SetLinger(0)
				}
				_ = conn.Close()
			})
			defer closed()
			defer conn.Close()
			if _, err := fmt.Fprintln(conn, from.Banner()); err != nil {
				return
			}
			if _, err := io.Copy(conn, conn); err != nil && resets {
				_ = conn.(*net.TCPConn).SetLinger(0)
			}
		})
	}
}

// tcpCommand dials, reads the banner, sends a line and reads it back.
// With -duration it repeats sending a line and reading it back for that long.
// With -client-first it sends before it reads, like an HTTP client.
func tcpCommand(flags *flag.FlagSet) func(context.Context, []string, io.Writer) error {
	timeout := flags.Duration("timeout", 10*time.Second, "timeout of the whole exchange")
	first := flags.Bool("client-first", false, "send the line before the banner is read")
	duration := flags.Duration("duration", 0, "repeat on the same connection for this long, in addition to -timeout")
	return func(ctx context.Context, args []string, stdout io.Writer) error {
		if len(args) < 1 || len(args) > 2 {
			return usageError{errors.New("tcp: want host:port [line]")}
		}
		line := "ping"
		if len(args) == 2 {
			line = args[1]
		}
		ctx, cancel := context.WithTimeout(ctx, *timeout)
		defer cancel()
		begin := time.Now()
		var dialer net.Dialer
		conn, err := dialer.DialContext(ctx, "tcp", args[0])
		// A refused handshake gives ECONNREFUSED. This connection has opened, and its reset has arrived before the dialer woke up.
		if errors.Is(err, syscall.ECONNRESET) {
			return printJSON(stdout, answer.TCP{Error: err.Error(), Millis: time.Since(begin).Milliseconds()})
		}
		if err != nil {
			return fmt.Errorf("dial %s: %w", args[0], err)
		}
		defer conn.Close()
		if err := conn.SetDeadline(begin.Add(*timeout + *duration)); err != nil {
			return fmt.Errorf("set the deadline of %s: %w", args[0], err)
		}
		got := exchangeLines(conn, line, *first, begin.Add(*duration))
		got.Millis = time.Since(begin).Milliseconds()
		return printJSON(stdout, got)
	}
}

// lineInterval is the time between lines on one connection.
const lineInterval = 20 * time.Millisecond

// exchangeLines runs the protocol of serveTCP at least once, and repeats it until end. After an
// error it returns what it has received so far.
func exchangeLines(conn net.Conn, line string, clientFirst bool, end time.Time) (got answer.TCP) {
	reader := bufio.NewReader(conn)
	send := func() error {
		_, err := io.WriteString(conn, line+"\n")
		return err
	}
	read := func(into *string) func() error {
		return func() error {
			line, err := reader.ReadString('\n')
			*into = strings.TrimSuffix(line, "\n")
			return err
		}
	}
	steps := []func() error{read(&got.Banner), send, read(&got.Echo)}
	if clientFirst {
		steps[0], steps[1] = steps[1], steps[0]
	}
	for {
		for _, step := range steps {
			if err := step(); err != nil {
				got.Error = err.Error()
				return got
			}
		}
		got.Lines++
		if !time.Now().Before(end) {
			return got
		}
		time.Sleep(lineInterval)
		steps = []func() error{send, read(&got.Echo)}
	}
}
