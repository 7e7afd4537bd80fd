package precondition

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/placement/vitals"
	"github.com/latchkey-db/latchkey/system"
)

var errDenied = errors.New("access denied")

func TestOnlyRepeatedFailuresCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Monitor
		var seen []string
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		began, results := time.Now(), []error{errDenied, nil, errDenied, errDenied, nil, nil}
		m.Watch(ctx, slog.New(slog.DiscardHandler), time.Minute, func(context.Context) Results {
			if seen = append(seen, fmt.Sprint(time.Since(began), len(m.Unmet()))); len(seen) == len(results) {
				cancel()
			}
			return Results{vitals.Destination: results[len(seen)-1]}
		})
		if want := []string{"0s 0", "2s 0", "1m2s 0", "1m4s 0", "1m8s 1", "2m8s 0"}; !slices.Equal(seen, want) {
			t.Errorf("times and findings before each probe: %q, want %q", seen, want)
		}
	})
}

// Users without the root role see the reasons in latchkey check.
func TestReasonsHideCredentials(t *testing.T) {
	for _, secret := range []string{"secret", "user:secret", strings.Repeat("secret", maxReason)} {
		var m Monitor
		m.Set(slog.New(slog.DiscardHandler), vitals.Destination, fmt.Errorf(`Post "https://%s@sts.test": %w`, secret, io.EOF))
		if got, want := m.Unmet()[vitals.Destination], `Post "https://xxxxx@sts.test": EOF`; got != want {
			t.Errorf("the reason is %.100q, want %q", got, want)
		}
	}
}

// listOf returns a node for each letter.
func listOf(names string) (list []datadir.Member) {
	for _, name := range names {
		list = append(list, datadir.Member{ID: uint64(name), Name: string(name), PeerURLs: []string{"http://" + string(name) + ":2380"}})
	}
	return list
}

// stateOf returns a state with a member for each letter. Letters after a minus sign are excluded instead.
func stateOf(names string) *system.State {
	members, excluded, _ := strings.Cut(names, "-")
	s := &system.State{Nodes: make(map[uint64]system.NodeRecord), Cluster: system.ClusterRecord{Version: system.Version, Excluded: strings.Split(excluded, "")}}
	for _, m := range listOf(members) {
		s.Nodes[m.ID] = system.NodeRecord{ID: m.ID, Name: m.Name, PeerURLs: m.PeerURLs, DataDirID: m.Name}
	}
	return s
}

func TestList(t *testing.T) {
	const none = "<nil>"
	for history, want := range map[string]string{
		"abc": none, "abc abcd": none, "abc ab-c": none, "ab abc ab": none, "ab ab-c": none, "abcd abc": none,
		"abcd": "omits the member at http://d:2380", "ab": "lists c", "ab-c": "lists c",
	} {
		states := strings.Fields(history)
		l := NewList(listOf("abc"), stateOf(states[0]), true)
		var err error
		for _, s := range states {
			err = l.Check(stateOf(s))
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("members %s: %v, want %s", history, err, want)
		}
	}
	if err := NewList(listOf("abc"), stateOf("ab"), false).Check(stateOf("ab")); err != nil {
		t.Errorf("without --auto-restore: %v", err)
	}
}

func TestSpelling(t *testing.T) {
	s := stateOf("abc")
	usual := Spelling("secret", listOf("abc"), s)
	if Spelling("other", listOf("abd"), s) != usual {
		t.Error("the digest depends on the token or the members")
	}
	if Spelling("secret\n", listOf("abc"), s) == usual || Spelling("secret", listOf("abC"), s) == usual {
		t.Error("the digest misses a spelling")
	}
}

func TestCheckAdmission(t *testing.T) {
	for s, want := range map[*system.State]bool{stateOf("abc-d"): true, stateOf("abc-a"): false} {
		if err := CheckAdmission(s, 'a'); (err == nil) != want {
			t.Errorf("%+v: %v", s.Cluster, err)
		}
	}
}

// denying is a store that denies listings, or the reads of names with some text.
type denying struct {
	store.Store
	what string
}

func (d denying) List(ctx context.Context, prefix string) ([]string, error) {
	if d.what == "list" {
		return nil, errDenied
	}
	return d.Store.List(ctx, prefix)
}

func (d denying) Get(ctx context.Context, name string) (io.ReadCloser, int64, error) {
	if d.what != "" && strings.Contains(name, d.what) {
		return nil, 0, backup.Unreadable(errDenied)
	}
	return d.Store.Get(ctx, name)
}

func TestDestination(t *testing.T) {
	type file struct{ cluster, hoursAgo, revision int64 }
	own := file{1, 1, 50}
	for name, c := range map[string]struct {
		files         []file
		denied        string
		manual, fresh bool
		want          vitals.Precondition
	}{
		"healthy":                 {files: []file{own}},
		"restored":                {files: []file{own, {2, 5, 10}}},
		"just restored":           {files: []file{{2, 5, 10}}, fresh: true},
		"just created":            {fresh: true},
		"own directories":         {manual: true},
		"shared on purpose":       {files: []file{own, {2, 0, 10}}, manual: true},
		"no listing":              {denied: "list", manual: true, want: vitals.Destination},
		"no reading":              {files: []file{own}, denied: ".db", manual: true, want: vitals.Destination},
		"an old one is denied":    {files: []file{own, {2, 5, 10}}, denied: "0002-", want: vitals.Destination},
		"not shared":              {want: vitals.RecentBackup},
		"a former leader's":       {files: []file{{1, 3, 50}}, want: vitals.RecentBackup},
		"a staging copy":          {files: []file{own, {2, 0, 10}}, want: vitals.Selection},
		"an earlier one is above": {files: []file{own, {2, 5, 90}}, want: vitals.Selection},
		"a slow clock":            {files: []file{{1, -1, 50}}, want: vitals.Clock},
	} {
		s, err := store.Open(backup.Location{Path: filepath.Join(t.TempDir(), "backups")}, nil)
		d := Destination{Store: denying{s, c.denied}, Cluster: 1, Interval: time.Hour, AutoRestore: !c.manual}
		if c.fresh {
			d.Started = time.Now()
		}
		for _, f := range c.files {
			d.Probe(t.Context()) // an earlier success must not hide the next file
			var b bytes.Buffer
			id := store.ID{Cluster: uint64(f.cluster), Started: time.Now().Unix() - 3600*f.hoursAgo}
			err = errors.Join(err, backup.Save(&b, f.revision, func(*backup.Writer) error { return nil }),
				s.Put(t.Context(), id.Name(), &b, -1), s.Put(t.Context(), id.ChecksumName(), &b, -1))
		}
		if err != nil {
			t.Fatal(err)
		}
		if got := d.Probe(t.Context()); fmt.Sprint(slices.Collect(maps.Keys(got))) != "["+string(c.want)+"]" {
			t.Errorf("%s: %v, want %q", name, got, c.want)
		}
	}
}
