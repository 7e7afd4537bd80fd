package endurance

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestOnlyARecentEmptyUploadMayRemain(t *testing.T) {
	for _, leftover := range []struct {
		name, data string
		age        time.Duration
		allowed    bool
	}{
		{"0.db", "", emptyBackupAge / 2, true},
		{"4.db", "", 0, true},
		{"0.db", "", 2 * emptyBackupAge, false},
		{"0.db", "data", 0, false},
		{"0.db.sha256", "", 0, false},
	} {
		dir, now := t.TempDir(), time.Now()
		write := func(name, data string, age time.Duration) {
			path := filepath.Join(dir, name)
			if err := errors.Join(os.WriteFile(path, []byte(data), 0o600), os.Chtimes(path, now, now.Add(-age))); err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range []string{"1.db", "2.db", "3.db"} {
			write(name, "data", 0)
			write(name+".sha256", "sum", 0)
		}
		write(leftover.name, leftover.data, leftover.age)
		got, err := newestBackup(dir, now.Add(-time.Minute))
		if (err == nil) != leftover.allowed || err == nil && got != filepath.Join(dir, "3.db") {
			t.Errorf("with %+v: got %q, %v", leftover, got, err)
		}
	}
}
