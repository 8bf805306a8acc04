// Package repo locates files of this repository for tests, which run in their package's directory.
package repo

import (
	"os"
	"path/filepath"
	"strconv"
)

// Path returns the absolute path of a file, given its path from the module root. Outside a module it
// returns name unchanged, so that the caller's error names the missing file.
func Path(name string) string {
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return filepath.Join(dir, name)
		}
	}
	return name
}

// LatestRelease returns the latest release's directory, such as releases/6. In testdata, it holds the release's commit and
// stored data. In bin, it holds the release's programs.
func LatestRelease() string {
	commits, _ := filepath.Glob(Path("testdata/releases/*/commit")) // fails only for a malformed pattern
	return "releases/" + strconv.Itoa(len(commits))
}
