package resources

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"
	"go.etcd.io/bbolt"
)

// countStored counts what the node stores outside the processes. docs/reference/stored-data.md lists the paths.
func (m *Meter) countStored(_ context.Context, s *Sample) error {
	root, err := m.lab.File(m.node, "")
	if err != nil {
		return err
	}
	entries, errEntries := countMapEntries(fmt.Sprintf("/proc/%d/root/run/portolan/bpf", m.registrar))
	s.add("BPF map entries", entries)
	pins, errPins := countFiles(root+"/run/portolan/netns", root+"/run/portolan/spool")
	s.add("Pins and the plugin's records", pins)
	certificates, errCertificates := countFiles(root + "/var/lib/portolan/ca/svids")
	s.add("Certificate files", certificates)
	records, errRecords := countRecords(root + "/var/lib/portolan/state.db")
	s.add("Records in state.db", records)
	return errors.Join(errEntries, errPins, errCertificates, errRecords)
}

func countFiles(dirs ...string) (count int, err error) {
	for _, dir := range dirs {
		files, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return 0, err
		}
		count += len(files)
	}
	return count, nil
}

// countMapEntries counts the entries of the maps that are pinned in a directory.
func countMapEntries(dir string) (count int, err error) {
	pins, err := os.ReadDir(dir)
	if err != nil {
		return 0, err
	}
	maps := 0
	for _, pin := range pins {
		pinned, err := ebpf.LoadPinnedMap(filepath.Join(dir, pin.Name()), &ebpf.LoadPinOptions{ReadOnly: true})
		if err != nil {
			continue // a program
		}
		maps++
		key, err := pinned.NextKeyBytes(nil)
		for ; key != nil && err == nil; key, err = pinned.NextKeyBytes(key) {
			count++
		}
		if err := errors.Join(err, pinned.Close()); err != nil {
			return 0, err
		}
	}
	if maps == 0 {
		return 0, fmt.Errorf("%s has no BPF map", dir)
	}
	return count, nil
}

// countRecords counts the records in a copy of a database, because the registrar locks the original.
func countRecords(path string) (count int, err error) {
	content, err := readUnchanged(path)
	if err != nil {
		return 0, err
	}
	file, err := os.CreateTemp("", "soak-state-")
	if err != nil {
		return 0, err
	}
	defer os.Remove(file.Name())
	_, err = file.Write(content)
	if err := errors.Join(err, file.Close()); err != nil {
		return 0, err
	}
	db, err := bbolt.Open(file.Name(), 0o600, &bbolt.Options{ReadOnly: true})
	if err != nil {
		return 0, err
	}
	defer db.Close()
	err = db.View(func(tx *bbolt.Tx) error {
		return tx.ForEach(func(_ []byte, bucket *bbolt.Bucket) error {
			count += bucket.Stats().KeyN
			return nil
		})
	})
	return count, err
}

// readUnchanged reads a file until no write has interfered.
func readUnchanged(path string) ([]byte, error) {
	var previous []byte
	for {
		content, err := os.ReadFile(path)
		if err != nil || bytes.Equal(content, previous) {
			return content, err
		}
		previous = content
	}
}
