// Package releases gives tests the data directories and backups that each release wrote. testdata/README.md
// describes the archives.
package releases

import (
	"archive/tar"
	"compress/gzip"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

const suffix = ".tar.gz"

//go:embed testdata/*.tar.gz testdata/*/*.tar.gz
var archives embed.FS

// Names lists the archives of idle clusters, such as "dc980ad-1node-1shard-killed".
func Names(tb testing.TB) []string {
	tb.Helper()
	return Matching(tb, "*")
}

// Matching lists the archives whose names match a pattern, such as "backups/*". It fails if there is none.
func Matching(tb testing.TB, pattern string) []string {
	tb.Helper()
	files, err := fs.Glob(archives, "testdata/"+pattern+suffix)
	if err != nil || len(files) == 0 {
		tb.Fatalf("no archive matches %s (%v)", pattern, err)
	}
	var names []string
	for _, file := range files {
		names = append(names, strings.TrimSuffix(strings.TrimPrefix(file, "testdata/"), suffix))
	}
	return names
}

// Unpack extracts an archive into a temporary directory of the test.
func Unpack(tb testing.TB, name string) *Cluster {
	tb.Helper()
	c := &Cluster{dir: tb.TempDir()}
	if err := extract(path.Join("testdata", name+suffix), c.dir); err != nil {
		tb.Fatalf("unpack %s: %v", name, err)
	}
	expected, err := os.ReadFile(filepath.Join(c.dir, "expected.json"))
	if err == nil {
		err = json.Unmarshal(expected, c)
	}
	if err != nil {
		tb.Fatalf("read expected.json of %s: %v", name, err)
	}
	return c
}

func extract(archive, dir string) (err error) {
	f, err := archives.Open(archive)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	unzipped, err := gzip.NewReader(f)
	if err != nil {
		return err
	}
	for r := tar.NewReader(unzipped); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = create(dir, h, r)
		}
		if err != nil {
			return err
		}
	}
}

// create writes one entry of an archive below dir.
func create(dir string, h *tar.Header, content io.Reader) error {
	if !filepath.IsLocal(h.Name) || h.Typeflag != tar.TypeDir && h.Typeflag != tar.TypeReg {
		return fmt.Errorf("%s is not a file or directory inside the archive", h.Name)
	}
	name, mode := filepath.Join(dir, h.Name), h.FileInfo().Mode()&fs.ModePerm
	if h.Typeflag == tar.TypeDir {
		return os.MkdirAll(name, mode)
	}
	b, err := io.ReadAll(content)
	if err != nil {
		return err
	}
	return os.WriteFile(name, b, mode)
}
