package command

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/format/quota"
)

func saveWithLayout(t *testing.T, path string, rev int64, l backup.Layout) {
	t.Helper()
	var file bytes.Buffer
	err := backup.Save(&file, rev, func(b *backup.Writer) error {
		b.Layout(l)
		return nil
	}, quota.Quota{Prefix: []byte("a/"), Keys: 7})
	if err == nil {
		err = os.WriteFile(path, file.Bytes(), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func expectSnapshot(t *testing.T, ok bool, want string, args ...string) {
	t.Helper()
	var out strings.Builder
	code := Run(t.Context(), append([]string{"snapshot"}, args...), Streams{Out: &out, Err: &out})
	if (code == 0) != ok || !regexp.MustCompile("(?s)"+want).MatchString(out.String()) {
		t.Errorf("%q: status %d, want %s in:\n%s", args, code, want, &out)
	}
}

func TestRestoreAdoptsTheLayout(t *testing.T) {
	file := filepath.Join(t.TempDir(), "backup.db")
	saveWithLayout(t, file, 5, backup.Layout{Splits: [][]byte{[]byte("m"), {0xff}}, AutoSplits: []int{1}, Placement: backup.Placement{Factor: 2, Auto: true, SystemVoters: 3}})
	expectSnapshot(t, true, `\["m" "\\xff"\].*factor: +2.*sharding: +on.*"a/" --bytes=0 --keys=7`, "status", file)
	expectSnapshot(t, true, `"splits":\["bQ==","/w=="\].*"factor":2.*"keys":7`, "status", file, "--json")
	const three = "--initial-cluster=default=http://localhost:2380,b=http://localhost:1,c=http://localhost:2 "
	for flags, want := range map[string]string{
		"":                               `factor of 2 exceeds.*Shards: +3.*every node.*sharding: +on`,
		three:                            `Shards: +3.*factor: +2.*voters: +3`,
		three + "--initial-splits=":      `Shards: +1.*factor: +2`,
		three + "--replication-factor=0": `every node votes.*every node\nAutomatic sharding: +on`,
		three + "--skip-placement":       `Shards: +3.*every node\n\S+ now holds`,
	} {
		dir := t.TempDir()
		expectSnapshot(t, true, want, append([]string{"restore", file, "--data-dir", dir}, strings.Fields(flags)...)...)
		if flags == three {
			expectSnapshot(t, false, "only one node's shards", "status", filepath.Join(dir, "restore", "backup"))
		}
	}
	expectSnapshot(t, false, "list more nodes", "restore", file, "--data-dir", t.TempDir(), "--replication-factor=2")
	for _, l := range []backup.Layout{{Splits: [][]byte{{2}, {1}}}, {Splits: [][]byte{{}}}, {AutoSplits: []int{0}}, {Placement: backup.Placement{Factor: -1}}} {
		saveWithLayout(t, file, 5, l)
		expectSnapshot(t, false, "invalid shard layout", "status", file)
	}
}

func TestDirectorySelectsTheNewestVerifiedBackup(t *testing.T) {
	dir := t.TempDir()
	add := func(rev int64, names ...string) {
		for _, name := range names {
			saveWithLayout(t, filepath.Join(dir, name), rev, backup.Layout{})
		}
	}
	add(30, store.ID{Cluster: 1, Sequence: 3}.Name(), "manual.db")
	expectSnapshot(t, false, "no verified scheduled backup", "status", dir)
	first, second, other := store.ID{Cluster: 1, Sequence: 1, Started: 99}, store.ID{Cluster: 1, Sequence: 2}, store.ID{Cluster: 2, Sequence: 9}
	add(10, first.Name(), first.ChecksumName())
	add(20, second.Name(), second.ChecksumName())
	expectSnapshot(t, true, second.Name()+`.*"revision":20`, "status", dir, "--json")
	add(1, other.Name(), other.ChecksumName())
	expectSnapshot(t, false, `2 clusters.*:\n  \S+`+second.Name()+`\n  \S+`+other.Name()+`\n$`, "status", dir)
}

// Release 2aaab8f restarts at number 1 in an emptied directory, and a mirror has both series.
func TestMirrorSelectsTheHighestRevision(t *testing.T) {
	const (
		older = "latchkey-0000000000000001-00000025-20260102T000000Z-0000000000000001.db"
		newer = "latchkey-0000000000000001-00000001-20260103T000000Z-0000000000000001.db"
	)
	dir := t.TempDir()
	for name, rev := range map[string]int64{older: 10, older + ".sha256": 0, newer: 20, newer + ".sha256": 0} {
		saveWithLayout(t, filepath.Join(dir, name), rev, backup.Layout{})
	}
	expectSnapshot(t, true, newer+`.*"revision":20`, "status", dir, "--json")
	if err := os.Truncate(filepath.Join(dir, newer), 100); err != nil {
		t.Fatal(err)
	}
	expectSnapshot(t, false, newer+": the backup is truncated", "status", dir)
}
