package kubectl

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

const (
	gzipMagic = "\x1f\x8b"
	// maxDecompressed keeps one node from exhausting the user's memory with a small response. The services of the largest
	// supported mesh need a few megabytes.
	maxDecompressed = 256 << 20
)

// AskPodWithHints is like AskPod, and decompresses the output. Hints are flags that only make the output smaller, so a
// registrar of another release that rejects one is asked without them from then on.
func (c *Cluster) AskPodWithHints(ctx context.Context, pod string, command []string, hints ...string) (string, error) {
	key := [2]string{pod, command[0]}
	if _, rejects := c.rejectsHints.Load(key); rejects {
		return c.AskPod(ctx, pod, command...)
	}
	out, err := c.AskPod(ctx, pod, slices.Concat(command, hints)...)
	if exit, ok := errors.AsType[*ExitError](err); ok && strings.Contains(exit.Report, "unknown flag: ") {
		c.rejectsHints.Store(key, true)
		return c.AskPod(ctx, pod, command...)
	}
	if err != nil || !strings.HasPrefix(out, gzipMagic) {
		return out, err
	}
	if out, err = decompress(out, maxDecompressed); err != nil {
		return "", fmt.Errorf("decompress the response: %w", err)
	}
	return out, nil
}

func decompress(compressed string, limit int64) (string, error) {
	reader, err := gzip.NewReader(strings.NewReader(compressed))
	if err != nil {
		return "", err
	}
	var out strings.Builder
	n, err := io.Copy(&out, io.LimitReader(reader, limit+1))
	if n > limit {
		return "", fmt.Errorf("it exceeds %d bytes", limit)
	}
	return out.String(), err
}
