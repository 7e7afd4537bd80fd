// Notices collects the licenses and notices of the third-party code in a program.
//
//	go run -C tools ./notices PROGRAM_DIRECTORY OUTPUT OS_ARCH...
//
// It covers the standard library and each module that a build without cgo links on any of the targets,
// and fails if one has no license. The output depends only on the sources and the Go version.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const preface = `Third-party licenses and notices

Latchkey contains code from the components below on at least one of these targets:
%s

Each component is listed with all its license files, including those of parts that are not linked.
`

const mplNotice = `This component is subject to the Mozilla Public License, in whole or in part.
Latchkey does not modify it. Its source code is available under that license with:
    go mod download -json %s
`

// dataNotices has the notices of packages that embed data whose license is not in their module.
var dataNotices = map[string]string{
	"golang.org/x/net/publicsuffix": `The package publicsuffix embeds the Public Suffix List, which is subject to the Mozilla Public
License 2.0 (https://mozilla.org/MPL/2.0/). Its source is available at https://publicsuffix.org/list/.
`,
}

var (
	licenseFile = regexp.MustCompile(`(?i)^((un)?licen[sc]e|copying)([-._][^/]*)?$`)
	legalFile   = regexp.MustCompile(`(?i)(^|/)(licen[sc]es/.*|(third.?party.|un)?(licen[sc]es?|copying|copyright|notices?|patents|authors)([-._][^/]*)?)$`)
	programFile = regexp.MustCompile(`\.(go|sh|py)$`)
)

// A component is a module or the standard library.
type component struct {
	name  string
	dir   string
	files []string // legal files, relative to dir
	notes string
}

// A listedPackage is a package as go list describes it.
type listedPackage struct {
	ImportPath string
	Dir        string
	EmbedFiles []string
	Module     *module // nil in the standard library
}

type module struct {
	Path, Version, Dir string
	Main               bool
	Replace            *module
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "notices:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) < 3 {
		return errors.New("usage: notices PROGRAM_DIRECTORY OUTPUT OS_ARCH [OS_ARCH...]")
	}
	dir, output, targets := args[0], args[1], args[2:]
	packages, err := linkedPackages(dir, targets)
	if err != nil {
		return err
	}
	components, err := thirdParty(packages)
	if err != nil {
		return err
	}
	std, err := standardLibrary(dir)
	if err != nil {
		return err
	}
	var text bytes.Buffer
	fmt.Fprintf(&text, preface, strings.Join(targets, " "))
	for _, c := range append([]*component{std}, components...) {
		if err := c.write(&text); err != nil {
			return err
		}
	}
	return os.WriteFile(output, text.Bytes(), 0o644)
}

func goCommand(dir string, env []string, args ...string) (*json.Decoder, error) {
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	cmd.Env = append(cmd.Environ(), env...)
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("run go %s: %w", args[0], err)
	}
	return json.NewDecoder(bytes.NewReader(out)), nil
}

// linkedPackages returns the program's packages outside the standard library, once for each target.
func linkedPackages(dir string, targets []string) ([]listedPackage, error) {
	var packages []listedPackage
	for _, target := range targets {
		goos, goarch, ok := strings.Cut(target, "_")
		if !ok {
			return nil, fmt.Errorf("target %q does not have the form OS_ARCH", target)
		}
		env := []string{"CGO_ENABLED=0", "GOOS=" + goos, "GOARCH=" + goarch}
		list, err := goCommand(dir, env, "list", "-tags=grpcnotrace", "-deps", "-json=ImportPath,Dir,EmbedFiles,Module")
		if err != nil {
			return nil, err
		}
		for list.More() {
			var p listedPackage
			if err := list.Decode(&p); err != nil {
				return nil, fmt.Errorf("decode package list: %w", err)
			}
			if p.Module != nil {
				packages = append(packages, p)
			}
		}
	}
	return packages, nil
}

// thirdParty returns the components of the packages, sorted by name.
// A package of the main module is a component if it embeds a legal file.
func thirdParty(packages []listedPackage) ([]*component, error) {
	found := make(map[string]*component)
	for _, p := range packages {
		m := p.Module
		if m.Main {
			files := slices.DeleteFunc(p.EmbedFiles, func(name string) bool { return !isLegal(name) })
			if len(files) > 0 {
				found[p.ImportPath] = &component{name: "Files embedded in " + p.ImportPath, dir: p.Dir, files: files}
			}
			continue
		}
		if m.Replace != nil && m.Replace.Version != "" {
			m = m.Replace
		}
		name := m.Path + "@" + m.Version
		if found[name] == nil {
			c, err := scan(name, m.Dir)
			if err != nil {
				return nil, err
			}
			found[name] = c
		}
		if note := dataNotices[p.ImportPath]; !strings.Contains(found[name].notes, note) {
			found[name].notes += note
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b *component) int { return strings.Compare(a.name, b.name) }), nil
}

func standardLibrary(dir string) (*component, error) {
	out, err := goCommand(dir, nil, "env", "-json", "GOROOT", "GOVERSION")
	if err != nil {
		return nil, err
	}
	var env map[string]string
	if err := out.Decode(&env); err != nil {
		return nil, fmt.Errorf("decode Go environment: %w", err)
	}
	return scan("Go standard library "+env["GOVERSION"], env["GOROOT"], "src/cmd", "misc", "test")
}

func isLegal(name string) bool {
	return legalFile.MatchString(name) && !programFile.MatchString(name)
}

// scan finds the legal files in dir, except in the skipped subdirectories. It also searches
// directories that are not linked, because some modules keep their notices with their documentation.
func scan(name, dir string, skipped ...string) (*component, error) {
	c := &component{name: name, dir: dir}
	err := fs.WalkDir(os.DirFS(dir), ".", func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (path.Base(file) == "testdata" || slices.Contains(skipped, file)):
			return fs.SkipDir
		case !entry.IsDir() && isLegal(file):
			c.files = append(c.files, file)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("scan %s: %w", name, err)
	}
	if !slices.ContainsFunc(c.files, licenseFile.MatchString) {
		return nil, fmt.Errorf("%s has no license file in %s; use a version that has one, or remove the dependency", name, dir)
	}
	return c, nil
}

func (c *component) write(w *bytes.Buffer) error {
	var texts strings.Builder
	for _, file := range c.files {
		text, err := os.ReadFile(filepath.Join(c.dir, file))
		if err != nil {
			return fmt.Errorf("read notices of %s: %w", c.name, err)
		}
		fmt.Fprintf(&texts, "\n---- %s\n\n%s\n", file, bytes.TrimRight(text, "\r\n"))
	}
	fmt.Fprintf(w, "\n\n==== %s\n%s", c.name, c.notes)
	if isModule := strings.Contains(c.name, "@"); isModule && strings.Contains(texts.String(), "Mozilla Public License") {
		fmt.Fprintf(w, mplNotice, c.name)
	}
	w.WriteString(texts.String())
	return nil
}
