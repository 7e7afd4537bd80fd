package command

import (
	"time"

	"github.com/latchkey-db/latchkey/backup/restore"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// maxExact is the highest integer up to which a float64 is exact.
const maxExact = 1 << 53

// revisionWarnings returns the risks of the first revision of a cluster that is restored at time now from
// a backup. explicit says that bump is from --bump-revision, so no clock applies.
func revisionWarnings(now time.Time, b backup.Summary, bump int64, explicit bool) (warnings []string) {
	saved := b.Revision
	first := max(saved, 1) + 1 + bump
	if !explicit {
		var fromClock bool
		first, fromClock = restore.FirstRevision(now, first)
		if !fromClock {
			warnings = append(warnings, "the restored revision is ahead of the clock, so another restore of this backup may repeat fencing tokens; "+
				"check the clock, or choose the revision with --bump-revision (see docs/operate/backup.md)")
		}
		if b.Version == backup.FirstVersion && b.ClusterVersion < restore.ClockVersion && first < restore.DigitLimit {
			warnings = append(warnings, "the backup is from an earlier release; if release 0.3 has restored this cluster since it was taken, "+
				"clients have seen 16-digit fencing tokens, and this restore issues lower ones; in that case run \"date +%s000000\" once, "+
				"and restore every node again, into an empty directory, with its output as --bump-revision and with --mark-compacted (see docs/operate/upgrading.md)")
		}
	}
	if first >= restore.DigitLimit {
		remedy := "check the clock before you start the nodes"
		if saved >= restore.DigitLimit {
			remedy = "the backup already has such revisions, and a restore cannot lower them"
		} else if explicit {
			remedy = "unless fencing tokens were already that high, restore again with a smaller --bump-revision"
		}
		warnings = append(warnings, "revisions will be at least 10^14, so clients that write 14 digits, such as Lua's cjson, will round them; "+remedy)
	}
	if first > maxExact {
		warnings = append(warnings, "fencing tokens will exceed 2^53, above which JavaScript and Lua round numbers")
	}
	return warnings
}
