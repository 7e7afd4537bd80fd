package command

import (
	"strings"
	"testing"
)

// An unset variable in a script must not turn a job into a holder that never releases the lock.
func TestLockRequiresACommandAfterDashes(t *testing.T) {
	const missing, accepted = "no command after --", "--endpoints is empty"
	for _, tc := range []struct {
		args []string
		want string
	}{
		{[]string{"a", "--"}, missing},
		{[]string{"a", "--ttl", "5s", "--"}, missing},
		{[]string{"a", "--", ""}, missing},
		{[]string{"a", "--", "", "argument"}, missing},
		{[]string{"a"}, accepted},
		{[]string{"a", "--", "true", ""}, accepted},
	} {
		var out strings.Builder
		// The empty endpoints stop valid arguments before they reach a server.
		code := Run(t.Context(), append([]string{"lock", "--endpoints=,"}, tc.args...), Streams{Out: &out, Err: &out})
		if code != exitUsage || !strings.Contains(out.String(), tc.want) {
			t.Errorf("%q: got %d, %q; want %d, %q", tc.args, code, &out, exitUsage, tc.want)
		}
	}
}
