package etcdsnapshot

import (
	"errors"
	"syscall"
	"testing"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

type failingDisk struct{}

func (failingDisk) ReadAt([]byte, int64) (int, error) { return 0, syscall.EIO }

func TestReadErrorIsNotDamage(t *testing.T) {
	if _, err := openPages(failingDisk{}, 1<<20); !errors.Is(err, backup.ErrUnreadable) || errors.Is(err, backup.ErrDamaged) {
		t.Error(err)
	}
}
