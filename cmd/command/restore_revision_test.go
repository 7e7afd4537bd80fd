package command

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/backup/restore"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

func TestRevisionWarnings(t *testing.T) {
	const (
		ahead  = `.*ahead of the clock.*`
		digits = `.*10\^14.*`
	)
	for _, tc := range []struct {
		name        string
		year        int
		saved, bump int64
		explicit    bool
		want        string
	}{
		{"default", 2027, 7, 0, false, ""},
		{"default in the last year", 2057, 7, 0, false, ""},
		{"recovered", 2027, 7, 1e9, false, ""},
		{"unset clock", 1970, 7, 0, false, ahead},
		{"clock in the future", 2099, 7, 0, false, digits + "check the clock.*"},
		{"backup ahead", 2027, 9e13, 0, false, ahead},
		{"backup ahead, bumped", 2027, 9e13, 1, true, ""},
		{"16 digits", 2027, 1_798_273_632_933_285, 0, false, digits + "cannot lower them"},
		{"bumped to 14 digits", 2027, 7, 1e14 - 9, true, ""},
		{"bumped to 15 digits", 2027, 7, 1e14 - 8, true, digits + "smaller --bump-revision"},
		{"bumped above 2^53", 2027, 7, 1 << 53, true, digits + `\n.*exceed 2\^53.*`},
	} {
		now := time.Date(tc.year, 1, 1, 0, 0, 0, 0, time.UTC)
		b := backup.Summary{Version: backup.FirstVersion, ClusterVersion: restore.ClockVersion, Revision: tc.saved}
		got := strings.Join(revisionWarnings(now, b, tc.bump, tc.explicit), "\n")
		if !regexp.MustCompile("^" + tc.want + "$").MatchString(got) {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestWarningForABackupOfAnEarlierRelease(t *testing.T) {
	for _, tc := range []struct {
		name           string
		backup         backup.Summary
		explicit, want bool
	}{
		{"earlier release", backup.Summary{Version: backup.FirstVersion, Revision: 7}, false, true},
		{"during an upgrade", backup.Summary{Version: backup.FirstVersion, Revision: 7, ClusterVersion: 10}, false, true},
		{"chosen revision", backup.Summary{Version: backup.FirstVersion, Revision: 7}, true, false},
		{"16 digits", backup.Summary{Version: backup.FirstVersion, Revision: 1_798_273_632_933_285}, false, false},
		{"etcd", backup.Summary{Version: "etcd 3.6.0", Revision: 7}, false, false},
	} {
		got := strings.Join(revisionWarnings(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC), tc.backup, 0, tc.explicit), "\n")
		if regexp.MustCompile(`earlier release.*--bump-revision`).MatchString(got) != tc.want {
			t.Errorf("%s: got %q", tc.name, got)
		}
	}
}
