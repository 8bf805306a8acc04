package main

import (
	"archive/tar"
	"bytes"
	"context"
	"debug/elf"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

const (
	// binDir is where the programs are in the image.
	binDir = "/usr/local/bin"
	// Without its cache, the loader misses the libraries outside its default directories, such as those of a newer GCC.
	loaderCache = "/etc/ld.so.cache"
)

// groupByArchitecture returns the programs by the GOARCH of their CPU, in their original order.
func groupByArchitecture(programs []string) (map[string][]string, error) {
	groups := map[string][]string{}
	for _, program := range programs {
		f, err := elf.Open(program)
		if err != nil {
			return nil, fmt.Errorf("read %s as a program: %w", program, err)
		}
		architecture, ok := map[elf.Machine]string{elf.EM_X86_64: "amd64", elf.EM_AARCH64: "arm64"}[f.Machine]
		_ = f.Close()
		if !ok {
			return nil, fmt.Errorf("%s is for %s: build it for amd64 or arm64", program, f.Machine)
		}
		groups[architecture] = append(groups[architecture], program)
	}
	return groups, nil
}

// collectFiles maps each path in the image to its source path on this machine.
func collectFiles(programs []string) (map[string]string, error) {
	files := map[string]string{}
	for _, program := range programs {
		files[path.Join(binDir, filepath.Base(program))] = program
		libs, err := listLibraries(program)
		if err != nil {
			return nil, err
		}
		for _, lib := range libs {
			files[lib] = lib
		}
	}
	return files, nil
}

// listLibraries returns the loader, its cache and the shared libraries of a program, as ldd lists them, or
// none for a static program.
func listLibraries(program string) ([]string, error) {
	loader, err := findInterpreter(program)
	if loader == "" || err != nil {
		return nil, err
	}
	listed, err := exec.CommandContext(context.Background(), loader, "--list", program).Output()
	if err != nil {
		return nil, fmt.Errorf("list the libraries of %s: %w", program, err)
	}
	// Lines such as "libm.so.6 => /lib/libm.so.6 (0x7f...)" and "/lib64/ld.so (0x7f...)".
	libs := []string{loader, loaderCache}
	for field := range strings.FieldsSeq(string(listed)) {
		if filepath.IsAbs(field) {
			libs = append(libs, field)
		}
	}
	return libs, nil
}

// findInterpreter returns the path of a program's loader, or "" for a static program.
func findInterpreter(program string) (string, error) {
	f, err := elf.Open(program)
	if err != nil {
		return "", fmt.Errorf("read %s as a program: %w", program, err)
	}
	defer f.Close()
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP {
			name, err := io.ReadAll(p.Open())
			return string(bytes.TrimRight(name, "\x00")), err
		}
	}
	return "", nil
}

// buildLayer returns the image's only layer: the files, their parent directories, /etc and /tmp.
func buildLayer(files map[string]string) ([]byte, error) {
	modes := map[string]int64{"/etc": 0o755, "/tmp": 0o1777}
	for name := range files {
		for dir := path.Dir(name); dir != "/"; dir = path.Dir(dir) {
			modes[dir] = 0o755
		}
	}
	var buf bytes.Buffer
	layer := tar.NewWriter(&buf)
	for _, dir := range slices.Sorted(maps.Keys(modes)) {
		header := tar.Header{Typeflag: tar.TypeDir, Name: dir[1:] + "/", Mode: modes[dir]}
		if err := layer.WriteHeader(&header); err != nil {
			return nil, err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if err := addFile(layer, name[1:], 0o755, files[name]); err != nil {
			return nil, err
		}
	}
	if err := layer.Close(); err != nil {
		return nil, err
	}
	return buf.Bytes(), nil
}

func addFile(to *tar.Writer, name string, mode int64, source string) error {
	data, err := os.ReadFile(source)
	if err != nil {
		return err
	}
	header := tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: mode, Size: int64(len(data))}
	if err := to.WriteHeader(&header); err != nil {
		return fmt.Errorf("add %s: %w", name, err)
	}
	if _, err := to.Write(data); err != nil {
		return fmt.Errorf("add %s: %w", name, err)
	}
	return nil
}
