package catalog

import (
	"bytes"
	"encoding/json"
	"errors"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	bolt "go.etcd.io/bbolt"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func openStore(tb testing.TB, path string, log *slog.Logger) (*Store, *bolt.DB) {
	tb.Helper()
	db, err := bolt.Open(path, 0o600, nil)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = db.Close() })
	s, err := Open(db, "aether.internal", log)
	if err != nil {
		tb.Fatal(err)
	}
	return s, db
}

func newEntry(name string) projection.Entry {
	return projection.Entry{
		Service: model.ServiceKey{Namespace: "default", Name: name},
		VIP4:    netip.MustParseAddr("198.18.0.9"), VIP6: netip.MustParseAddr("fd70:6f72:746f::9"),
		Ports: []port.Port{{Number: 8080, Protocol: port.HTTP}, {Number: 9090, Protocol: port.H2}}, Default: 8080,
		Committed: port.Port{Number: 8080, Protocol: port.HTTP}, Flat: true, Step: projection.Splitting,
		Accounts: []string{"spiffe://aether.internal/ns/default/sa/a"}, Retired: []string{"x.aether.internal:9090"},
		LastSeen: time.Unix(1_800_000_000, 5).UTC(),
	}
}

var compare = cmp.Options{cmpopts.EquateComparable(netip.Addr{})}

func acceptAll(projection.Entry) error { return nil }

// Every field of an entry survives a restart, since resource bytes and
// unfinished steps depend on each; a deleted entry stays deleted.
func TestSaveAndLoad(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "state.db")
	s, db := openStore(t, path, slog.New(slog.DiscardHandler))
	if err := s.Save([]projection.Entry{newEntry("b"), newEntry("a"), newEntry("c")}, nil); err != nil {
		t.Fatal(err)
	}
	if err := s.Save(nil, []model.ServiceKey{newEntry("c").Service}); err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	s, _ = openStore(t, path, slog.New(slog.DiscardHandler))
	got, err := s.Load(acceptAll)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff([]projection.Entry{newEntry("a"), newEntry("b")}, got, compare); d != "" {
		t.Errorf("loaded (-want +got):\n%s", d)
	}
}

// An entry that is unreadable, belongs to another key, or is refused by the projection is logged and set aside; the
// others are loaded, including at the next start.
func TestUnusableEntries(t *testing.T) {
	t.Parallel()
	var text strings.Builder
	s, db := openStore(t, filepath.Join(t.TempDir(), "state.db"), slog.New(slog.NewTextHandler(&text, nil)))
	if err := s.Save([]projection.Entry{newEntry("good"), newEntry("refused")}, nil); err != nil {
		t.Fatal(err)
	}
	if err := db.Update(func(tx *bolt.Tx) error {
		b := tx.Bucket([]byte(bucketServices))
		return errors.Join(b.Put([]byte("default/broken"), []byte("{")), b.Put([]byte("default/moved"), b.Get([]byte("default/good"))))
	}); err != nil {
		t.Fatal(err)
	}
	usable := func(e projection.Entry) error {
		if e.Service.Name == "refused" {
			return errors.New("no port")
		}
		return nil
	}
	for range 2 {
		got, err := s.Load(usable)
		if err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff([]projection.Entry{newEntry("good")}, got, compare); d != "" {
			t.Errorf("loaded (-want +got):\n%s", d)
		}
	}
	for _, key := range []string{"default/broken", "default/moved", "default/refused"} {
		if strings.Count(text.String(), "key="+key) != 1 {
			t.Errorf("want one log line with %s:\n%s", key, text.String())
		}
		if err := db.View(func(tx *bolt.Tx) error {
			if tx.Bucket([]byte("services.unreadable")).Get([]byte(key)) == nil {
				return errors.New(key + " was lost")
			}
			return nil
		}); err != nil {
			t.Error(err)
		}
	}
}

// Services with any identity from another trust domain are dropped with one log line, because no cluster can be
// built with such an identity. A service that has only its address saved keeps it.
func TestFormerTrustDomain(t *testing.T) {
	t.Parallel()
	var text strings.Builder
	s, _ := openStore(t, filepath.Join(t.TempDir(), "state.db"), slog.New(slog.NewTextHandler(&text, nil)))
	former, mixed := newEntry("former"), newEntry("mixed")
	former.Accounts = []string{"spiffe://mesh.corp/ns/default/sa/a"}
	mixed.Accounts = append(mixed.Accounts, former.Accounts...)
	released := projection.Entry{Service: model.ServiceKey{Namespace: "default", Name: "released"}, VIP4: newEntry("").VIP4, ReleasedAt: time.Unix(1, 0).UTC()}
	if err := s.Save([]projection.Entry{former, mixed, released, newEntry("own")}, nil); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		got, err := s.Load(acceptAll)
		if err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff([]projection.Entry{newEntry("own"), released}, got, compare); d != "" {
			t.Errorf("loaded (-want +got):\n%s", d)
		}
	}
	if n := strings.Count(text.String(), "\n"); n != 1 || !strings.Contains(text.String(), "services=2 trust_domain=aether.internal") {
		t.Errorf("logged: %s", text.String())
	}
}

// FuzzLoad loads random bytes from a bucket. Either the value is loaded, and equal
// after it is saved and loaded again, or it is set aside unchanged. A valid value
// beside it is always loaded.
func FuzzLoad(f *testing.F) {
	good, err := json.Marshal(newEntry("odd"))
	if err != nil {
		f.Fatal(err)
	}
	f.Add("default/odd", good)
	f.Add("default/even", good)
	f.Add("default/odd", good[:len(good)/2])
	f.Add("/", []byte("{}"))
	f.Add("a/b/c", []byte(`{"Service":{"Namespace":"a","Name":"b/c"},"Ports":[{"Number":70000}]}`))
	f.Add("default/odd", []byte(`{"Service":{"Namespace":"default","Name":"odd"},"Accounts":[""]}`))
	f.Add("\xff", []byte(`{"VIP4":"::1%eth0","LastSeen":"0000-00-00T00:00:00Z","Step":-1}`))
	s, db := openStore(f, filepath.Join(f.TempDir(), "state.db"), slog.New(slog.DiscardHandler))
	db.NoSync, db.MaxBatchDelay = true, 0
	f.Fuzz(func(t *testing.T, key string, value []byte) {
		beside := newEntry("beside")
		if key == "" || len(key) > bolt.MaxKeySize || key == beside.Service.String() {
			return
		}
		if err := s.Save([]projection.Entry{beside}, nil); err != nil {
			t.Fatal(err)
		}
		if err := db.Update(func(tx *bolt.Tx) error { return tx.Bucket([]byte(bucketServices)).Put([]byte(key), value) }); err != nil {
			t.Fatal(err)
		}
		defer clearBuckets(t, db)
		got, err := s.Load(acceptAll)
		if err != nil {
			t.Fatal(err)
		}
		rest := slices.DeleteFunc(slices.Clone(got), func(e projection.Entry) bool { return e.Service.String() == key })
		if d := cmp.Diff([]projection.Entry{beside}, rest, compare); d != "" {
			t.Fatalf("the value beside it (-want +got):\n%s", d)
		}
		if len(got) == 1 {
			var e projection.Entry
			if json.Unmarshal(value, &e) == nil && s.hasForeignIdentity(e) {
				return // dropped because it is from another trust domain
			}
			if aside := readValue(t, db, bucketServices+".unreadable", key); !bytes.Equal(aside, value) {
				t.Fatalf("set aside %q, was %q", aside, value)
			}
			return
		}
		if err := s.Save(got, nil); err != nil {
			t.Fatal(err)
		}
		if again, err := s.Load(acceptAll); err != nil || cmp.Diff(got, again, compare) != "" {
			t.Fatalf("loaded again: %v\n%s", err, cmp.Diff(got, again, compare))
		}
	})
}

// readValue returns a copy of a value, nil if there is none.
func readValue(t *testing.T, db *bolt.DB, bucket, key string) (value []byte) {
	t.Helper()
	if err := db.View(func(tx *bolt.Tx) error {
		if b := tx.Bucket([]byte(bucket)); b != nil {
			value = bytes.Clone(b.Get([]byte(key)))
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return value
}

// clearBuckets empties all buckets.
func clearBuckets(t *testing.T, db *bolt.DB) {
	t.Helper()
	if err := db.Update(func(tx *bolt.Tx) error {
		for _, bucket := range []string{bucketServices, bucketServices + ".unreadable"} {
			b := tx.Bucket([]byte(bucket))
			if b == nil {
				continue
			}
			var keys [][]byte
			if err := b.ForEach(func(k, _ []byte) error { keys = append(keys, bytes.Clone(k)); return nil }); err != nil {
				return err
			}
			for _, k := range keys {
				if err := b.Delete(k); err != nil {
					return err
				}
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}
