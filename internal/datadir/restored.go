package datadir

import (
	"fmt"
	"time"
)

// restoredFile holds the time of an automatic restore.
const restoredFile = "auto-restored"

// SetAutoRestored durably stores the time of the directory's automatic restore.
func (d *Dir) SetAutoRestored(at time.Time) error {
	if err := d.writeFile(d.path, restoredFile, []byte(at.UTC().Format(time.RFC3339))); err != nil {
		return fmt.Errorf("write %s: %w", restoredFile, err)
	}
	return nil
}

// AutoRestored returns that time. It serves only monitoring, so a damaged file counts as missing.
func (d *Dir) AutoRestored() (at time.Time, found bool) {
	text, err := d.readFile(d.fs.PathJoin(d.path, restoredFile))
	if err == nil {
		at, err = time.Parse(time.RFC3339, string(text))
	}
	return at, err == nil
}
