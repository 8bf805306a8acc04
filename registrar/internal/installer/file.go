package installer

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/portolan-mesh/portolan/api/cni/ownedlist"
	"github.com/portolan-mesh/portolan/registrar/internal/host/atomicfile"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// errChanged means that another process changed the file while we were replacing it.
var errChanged = errors.New("the file was modified concurrently")

// replaceConf replaces the configuration at path with text. The file must still have the content old, or be
// missing if old is nil; otherwise nothing is changed and the error is errChanged. It gets the mode and owner of the file at like.
func replaceConf(path, like string, old, text []byte) error {
	info, err := os.Stat(like) // follow links: a link's own mode is 0777
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return atomicfile.Write(path, bytes.NewReader(text), atomicfile.Options{
		Mode: 0o644, Like: info, Temp: ownedlist.TempPattern,
		Ready: func() error { return checkUnchanged(path, old) },
	})
}

// checkUnchanged returns an error unless path has the content old; nil means no file.
func checkUnchanged(path string, old []byte) error {
	now, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && old == nil:
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return errChanged
	case err != nil:
		return err
	case old == nil || !bytes.Equal(now, old):
		return errChanged
	}
	return nil
}

// binaryMode is the mode of the plugin's binary.
const binaryMode fs.FileMode = 0o755

// copyBinary makes target an executable copy of source, and reports whether it had to copy.
// If target is the source itself it does nothing.
func copyBinary(source, target string) (bool, error) {
	src, err := os.Open(source)
	if err != nil {
		return false, fmt.Errorf("plugin to install: %w", err)
	}
	defer src.Close()
	info, err := src.Stat()
	if err != nil {
		return false, fmt.Errorf("plugin to install: %w", err)
	}
	if !info.Mode().IsRegular() || info.Size() == 0 {
		return false, fmt.Errorf("plugin to install: %s is not an executable file: %w", source, model.Fix("set the path of the portolan binary"))
	}
	if now, err := os.Lstat(target); err == nil && now.Mode().IsRegular() && now.Size() == info.Size() {
		same, err := sameContent(src, target)
		if err != nil {
			return false, err
		}
		if os.SameFile(info, now) || same && now.Mode().Perm() == binaryMode {
			return false, nil
		}
		if _, err := src.Seek(0, io.SeekStart); err != nil {
			return false, err
		}
	}
	err = atomicfile.Write(target, src, atomicfile.Options{Mode: binaryMode, Temp: ownedlist.TempPattern})
	return err == nil, err
}

// sameContent reports whether f, from its beginning, has the same content as the file at
// path.
func sameContent(f io.Reader, path string) (bool, error) {
	other, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer other.Close()
	const block = 64 << 10
	a, b := make([]byte, block), make([]byte, block)
	for {
		n, errA := io.ReadFull(f, a)
		m, errB := io.ReadFull(other, b)
		if !bytes.Equal(a[:n], b[:m]) {
			return false, nil
		}
		if errA != nil || errB != nil {
			return isEOF(errA) && isEOF(errB), nil
		}
	}
}

func isEOF(err error) bool { return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) }
