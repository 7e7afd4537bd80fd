package config

import (
	"fmt"
	"io"
	"runtime"
	"runtime/debug"
	"strings"

	"go.etcd.io/etcd/api/v3/version"
	"golang.org/x/mod/module"
)

// Version is the release of the server, the packages, the chart and the clients. TestVersionsAgree checks its copies.
const Version = "1.3.0"

func buildInfo() *debug.BuildInfo {
	if info, ok := debug.ReadBuildInfo(); ok {
		return info
	}
	return &debug.BuildInfo{}
}

// WriteVersion writes what --version prints. The last line is for programs that launch etcd.
func WriteVersion(w io.Writer) error {
	_, err := fmt.Fprintf(w, "latchkey %s\netcd API %s\n%s %s/%s\ncommit %s\netcd Version: %s\n",
		Version, version.Version, runtime.Version(), runtime.GOOS, runtime.GOARCH, Commit(), version.Version)
	if err != nil {
		return fmt.Errorf("write version: %w", err)
	}
	return nil
}

// Commit returns the commit that the program was built from, followed by "-modified" if the tree
// had changes. After go install of a tag it is the tag, and without any record "unknown".
func Commit() string { return commitOf(buildInfo()) }

func commitOf(info *debug.BuildInfo) string {
	commit, modified := "unknown", ""
	if rev, err := module.PseudoVersionRev(info.Main.Version); err == nil && module.IsPseudoVersion(info.Main.Version) {
		commit = rev
	} else if strings.HasPrefix(info.Main.Version, "v") {
		commit = info.Main.Version
	}
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			commit = s.Value
		case s.Key == "vcs.modified" && s.Value == "true":
			modified = "-modified"
		}
	}
	return commit + modified
}
