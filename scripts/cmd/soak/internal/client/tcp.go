package client

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The errors of a stream that is not whole, although its reader has got EOF.
var (
	errTruncated = errors.New("EOF before the last byte")
	errCorrupt   = errors.New("wrong bytes")
)

// digest identifies the bytes that are written to it.
type digest struct {
	size     int
	checksum uint32
}

// Write implements io.Writer.
func (d *digest) Write(p []byte) (int, error) {
	d.size, d.checksum = d.size+len(p), crc32.Update(d.checksum, crc32.IEEETable, p)
	return len(p), nil
}

// sendRandom writes random bytes, and adds all of them to the digest.
func (d *digest) sendRandom(w io.Writer, size int) (err error) {
	for chunk := make([]byte, min(size, 64<<10)); size > 0 && err == nil; size -= len(chunk) {
		chunk = chunk[:min(size, len(chunk))]
		_, _ = rand.Read(chunk) // it never fails
		_, err = io.MultiWriter(d, w).Write(chunk)
	}
	return err
}

// verify checks what a reader has got before EOF. size is the length of the whole stream.
func (d *digest) verify(sent digest, size int) error {
	switch {
	case d.size < size:
		return fmt.Errorf("%w: got %d of %d", errTruncated, d.size, size)
	case *d != sent:
		return fmt.Errorf("%w: got %+v, want %+v", errCorrupt, *d, sent)
	}
	return nil
}

// HoldSession opens a raw TCP session, and leaves it idle for a duration or until ctx is canceled. It then sends size random bytes and
// half-closes the connection. The server must return them before it closes too, and must otherwise reset the connection.
func (c Client) HoldSession(ctx context.Context, r model.Request, idle time.Duration, size int) model.Call {
	call := c.beginCall(r)
	err := c.runSession(ctx, idle, size, &call)
	return finishCall(call, err)
}

func (c Client) runSession(ctx context.Context, idle time.Duration, size int, call *model.Call) error {
	const first = "\x00hello\n" // no HTTP request starts with this byte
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
	var sent, echoed digest
	if _, err := io.WriteString(io.MultiWriter(&sent, conn), first); err != nil {
		return err
	}
	reader := bufio.NewReader(conn)
	banner, err := reader.ReadString('\n')
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("%w: got the greeting %q", errTruncated, banner)
	} else if err != nil {
		return err
	}
	origin, err := answer.ParseBanner(banner)
	if err != nil {
		return fmt.Errorf("unexpected greeting %q", banner)
	}
	call.Opened, call.Pod, call.PodPort = time.Now(), origin.Pod, origin.Port
	wait.Sleep(ctx, idle)
	written := make(chan error, 1)
	go func() { written <- errors.Join(sent.sendRandom(conn, size), conn.(*net.TCPConn).CloseWrite()) }()
	_, err = io.Copy(&echoed, reader)
	_ = conn.Close() // interrupts the writer
	// The kernel reports a reset only once. If the writer gets it, the reader gets EOF.
	if writeErr := <-written; err == nil && errors.Is(writeErr, syscall.ECONNRESET) {
		err = writeErr
	}
	if err != nil {
		return err
	}
	return echoed.verify(sent, len(first)+size)
}
