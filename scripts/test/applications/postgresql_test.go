package applications

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// startPostgreSQL starts a server like the official image: local connections need no
// password, all others need the password "secret".
func startPostgreSQL(t *testing.T, p *node.Pod) *node.Process {
	t.Helper()
	data, password := createDir(t, p, "postgresql"), createFile(t, p, "password", "secret\n")
	runProgram(t, p, asApp("initdb", "--no-sync", "--username=postgres", "--auth=trust", "--pwfile="+password, "--pgdata="+data)...)
	rules, err := os.OpenFile(filepath.Join(data, "pg_hba.conf"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer rules.Close()
	if _, err := rules.WriteString("host all all all scram-sha-256\n"); err != nil {
		t.Fatal(err)
	}
	server := startProgram(t, p, asApp("postgres", "-D", data, "-c", "listen_addresses=*", "-c", "unix_socket_directories=",
		"-c", "fsync=off", "-c", "dynamic_shared_memory_type=mmap")...) // nothing in the machine's /dev/shm
	// The server listens earlier, but refuses clients until it has started up.
	wait.Output(t, readyTimeout, server.Log, "ready to accept connections")
	return server
}

// psqlCommand returns a psql command that never prompts for a password.
func psqlCommand(host, sql string) []string {
	return []string{"psql", "-w", "-v", "ON_ERROR_STOP=1", "-Atc", sql, "postgresql://postgres@" + host + "/postgres"}
}

// withPassword returns a psql command with the password.
func withPassword(host, sql string) []string {
	return append([]string{"env", "PGPASSWORD=secret"}, psqlCommand(host, sql)...)
}

// A client of the mesh needs the password, as a client at the pod's own address does: the
// server does not treat it as a local client.
func TestPostgreSQLPassword(t *testing.T) {
	n := nodetest.Start(t, node.Options{})
	db, client := addPod(t, n, "db", "5432=tcp"), addPod(t, n, "client", "none")
	startPostgreSQL(t, db)
	waitHealthy(t, n, "db", 5432)

	const who = "SELECT current_user, inet_client_addr()"
	if got := runProgram(t, db, psqlCommand("127.0.0.1", who)...); got != "postgres|127.0.0.1" {
		t.Errorf("a local client is %q, want it accepted without a password", got)
	}
	for _, host := range []string{db.IP().String(), "db.aether.internal"} {
		if got := runExpectingError(t, client, psqlCommand(host, who)...); !strings.Contains(got, "no password supplied") {
			t.Errorf("%s without a password: %s", host, got)
		}
		if got := runProgram(t, client, withPassword(host, who)...); !strings.HasPrefix(got, "postgres|") || strings.Contains(got, "127.") {
			t.Errorf("%s with the password: %q", host, got)
		}
	}
}

// An init container can wait for its database with nc, which succeeds only when the database
// listens. 100 MB are stored in the database and read back unchanged.
func TestPostgreSQLTransfer(t *testing.T) {
	n := nodetest.Start(t, node.Options{})
	db, client := addPod(t, n, "db", "5432=tcp"), addPod(t, n, "client", "none")
	if got := runExpectingError(t, client, "nc", "-zv", "db.aether.internal", "5432"); !strings.Contains(got, "refused") {
		t.Errorf("before the database listens: %s", got)
	}
	startPostgreSQL(t, db)
	waitHealthy(t, n, "db", 5432)
	nodetest.Eventually(t, readyTimeout, func() string {
		if out, err := client.Exec(t.Context(), "nc", "-z", "db.aether.internal", "5432"); err != nil {
			return err.Error() + out
		}
		return ""
	})

	const host = "db.aether.internal"
	runProgram(t, client, withPassword(host, "CREATE TABLE line (number int, text text)")...)
	script := `
make() { seq 1 1000000 | awk '{ printf "%d\t%0100d\n", $1, $1 }'; }
make | "$@" "COPY line FROM STDIN"
make | md5sum
"$@" "COPY line TO STDOUT" | md5sum`
	sums := strings.Fields(runProgram(t, client, "env", "PGPASSWORD=secret", "sh", "-euc", script, "sh",
		"psql", "-wq", "postgresql://postgres@"+host+"/postgres", "-c"))
	if len(sums) != 4 || sums[0] != sums[2] {
		t.Errorf("checksums of the stored data and of the data read back: %q", sums)
	}
}

// A connection pool works while the registrar restarts, with its existing connections and
// with new ones.
func TestPoolOverRestart(t *testing.T) {
	n := nodetest.Start(t, node.Options{})
	db, client := addPod(t, n, "db", "5432=tcp"), addPod(t, n, "client", "none")
	startPostgreSQL(t, db)
	waitHealthy(t, n, "db", 5432)
	startProgram(t, client, asApp("pgbouncer", createFile(t, client, "pgbouncer.ini", `
[databases]
postgres = host=db.aether.internal user=postgres password=secret
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = 6432
unix_socket_dir =
auth_type = any
pool_mode = transaction
server_lifetime = 1
`))...)
	pool := "postgresql://postgres@127.0.0.1:6432/postgres"
	nodetest.Eventually(t, readyTimeout, func() string {
		if _, err := client.Exec(t.Context(), "pgbench", "-i", "-q", pool); err != nil {
			return err.Error()
		}
		return ""
	})
	load := startProgram(t, client, "pgbench", "-S", "-n", "-c", "4", "-T", "10", "-P", "1", pool)
	// pgbench omits the report of a second in which it did not run, so a later report counts too.
	wait.Output(t, readyTimeout, load.Log, `progress: ([1-9]|\d\d)\.`)
	if err := n.Registrar.Kill(); err != nil {
		t.Fatal(err)
	}
	wait.Output(t, readyTimeout, load.Log, `progress: ([4-9]|\d\d)\.`)
	if err := n.StartRegistrar(t.Context()); err != nil {
		t.Fatal(err)
	}
	nodetest.Eventually(t, readyTimeout, func() string {
		if load.Running() {
			return "the load has not ended: " + load.LogTail(3)
		}
		return ""
	})
	if log := load.Log(); !strings.Contains(log, "number of failed transactions: 0 ") || strings.Contains(log, "error") {
		t.Errorf("pgbench:\n%s", log)
	}
}
