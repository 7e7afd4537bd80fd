package datadir

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// The mark is retried after a failure, and outlasts a power cut and later changes of the identity.
func TestJournalFormat(t *testing.T) {
	for _, joins := range []bool{false, true} {
		fs, failing := vfs.NewCrashableMem(), &errorfs.Toggle{Injector: errorfs.ErrInjected}
		c := configOn(errorfs.Wrap(fs, failing))
		if joins {
			c.Join = func(string) (Identity, error) { return c.New, nil }
		}
		d := open(t, c)
		failing.On()
		if err := d.MarkJournal(); err == nil || d.Identity().Format == journalFormat {
			t.Fatalf("on a failing disk: %v, %+v", err, d.Identity())
		}
		failing.Off()
		for _, mark := range []func() error{d.MarkJournal, d.MarkRemoved} {
			if err := mark(); err != nil {
				t.Fatal(err)
			}
			after := open(t, configOn(fs.CrashClone(vfs.CrashCloneCfg{})))
			if id := after.Identity(); id.Format != 6 || id.Joining != joins {
				t.Errorf("after a power cut: %+v", id)
			}
			closed(t, after)
		}
		closed(t, d)
	}
}
