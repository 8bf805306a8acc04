package nft

import (
	"errors"

	"golang.org/x/sys/unix"
)

// ErrNoObject means that a table, or something that it needs, does not exist.
var ErrNoObject = errors.New("the kernel lacks a module, or another process changed the table")

// ReplaceNotExist returns replacement for ENOENT from nftables. That error is an fs.ErrNotExist, which callers take for a deleted pod.
func ReplaceNotExist(err, replacement error) error {
	if errors.Is(err, unix.ENOENT) {
		return replacement
	}
	return err
}
