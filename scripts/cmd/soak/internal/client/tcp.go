package client

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// HoldSession opens a raw TCP session, and leaves it idle for a duration or until ctx is canceled. It then sends a last line and
// half-closes the connection. The server must still return that line before it closes too.
func (c Client) HoldSession(ctx context.Context, r model.Request, idle time.Duration) model.Call {
	call := c.beginCall(r)
	err := c.runSession(ctx, idle, &call)
	return finishCall(call, err)
}

func (c Client) runSession(ctx context.Context, idle time.Duration, call *model.Call) error {
	const first, last = "\x00hello\n", "\x00bye\n" // no HTTP request starts with this byte
	dialCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	conn, err := c.dial(dialCtx, FormatAddress(call.Request))
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(idle + callTimeout)); err != nil {
		return err
	}
	if _, err := io.WriteString(conn, first); err != nil {
		return err
	}
	reader := bufio.NewReader(conn)
	banner, err := reader.ReadString('\n')
	if err != nil {
		return err
	}
	origin, err := answer.ParseBanner(banner)
	if err != nil {
		return fmt.Errorf("unexpected greeting %q", banner)
	}
	call.Opened, call.Pod, call.PodPort = time.Now(), origin.Pod, origin.Port
	wait.Sleep(ctx, idle)
	if _, err := io.WriteString(conn, last); err != nil {
		return err
	}
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		return err
	}
	echo, err := io.ReadAll(reader)
	if err == nil && string(echo) != first+last {
		return fmt.Errorf("the server returned %q: %w", echo, io.ErrUnexpectedEOF)
	}
	return err
}
