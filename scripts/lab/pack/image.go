package main

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// buildIndex returns an index with an image for each CPU architecture among the programs.
func (o *options) buildIndex(programs []string) (v1.ImageIndex, error) {
	groups, err := groupByArchitecture(programs)
	if err != nil {
		return nil, err
	}
	var index v1.ImageIndex = empty.Index
	for _, architecture := range slices.Sorted(maps.Keys(groups)) {
		platform := &v1.Platform{OS: "linux", Architecture: architecture}
		image, err := o.buildImage(platform, groups[architecture])
		if err != nil {
			return nil, err
		}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: plainImage{image}, Platform: platform})
	}
	return index, nil
}

// plainImage keeps the field artifactType out of the index. Tools that predate the field drop it when they copy the
// image, which changes the digest.
type plainImage struct{ v1.Image }

func (plainImage) ArtifactType() (string, error) { return "", nil }

func (o *options) buildImage(platform *v1.Platform, programs []string) (v1.Image, error) {
	files, err := collectFiles(programs)
	if err != nil {
		return nil, err
	}
	maps.Copy(files, o.added)
	contents, err := buildLayer(files)
	if err != nil {
		return nil, err
	}
	layer := static.NewLayer(contents, types.OCIUncompressedLayer)
	if o.compress {
		open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(contents)), nil }
		layer, err = tarball.LayerFromOpener(open, tarball.WithMediaType(types.OCILayer), tarball.WithCompressionLevel(6), tarball.WithCompressedCaching)
		if err != nil {
			return nil, err
		}
	}
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image, err = mutate.ConfigFile(image, &v1.ConfigFile{
		OS: platform.OS, Architecture: platform.Architecture, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{Entrypoint: []string{path.Join(binDir, filepath.Base(programs[0]))}, Env: []string{"PATH=" + binDir}, Labels: o.labels},
	})
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(image, layer)
}

// writeArchive writes an OCI layout as a tar file, in which the index has each of the names.
func writeArchive(w io.Writer, index v1.ImageIndex, names []string) (err error) {
	dir, err := os.MkdirTemp("", "pack")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	oci, err := layout.Write(dir, empty.Index)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := oci.AppendIndex(index, layout.WithAnnotations(map[string]string{
			"io.containerd.image.name":          name,
			"org.opencontainers.image.ref.name": name[strings.LastIndex(name, ":")+1:],
		})); err != nil {
			return err
		}
	}
	// Not tar's AddFS, which records the times and owners of the files.
	archive := tar.NewWriter(w)
	if err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		return addFile(archive, name, 0o644, filepath.Join(dir, name))
	}); err != nil {
		return err
	}
	return archive.Close()
}
