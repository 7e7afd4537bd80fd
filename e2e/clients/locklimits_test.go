//go:build integration

package clients

import (
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

func TestLockCommandLimits(t *testing.T) {
	t.Parallel()
	p := harness.NewProcess(t)
	for _, tc := range []struct {
		args string
		code int
		says string
	}{
		{"a --permits 1 --of 1048576 --ttl 87600h", 0, ""},
		{"a --permits 1 --of 1048577", 2, "--of <= 1048576"},
		{"a --permits 2 --of 1", 2, "--of <= 1048576"},
		{"a --ttl 87601h", 2, "3650 days"},
		{strings.Repeat("n", 1025), 2, "the lock name has 1025 bytes, but the limit is 1024"},
		{"a --client " + strings.Repeat("c", 257), 2, "--client has 257 bytes"},
		{"a --metadata " + strings.Repeat("m", 4097), 2, "--metadata has 4097 bytes"},
		{"a --metadata \xff", 2, "UTF-8"},
		{"a --hold-at-least 1h --metadata nightly", 0, ""},
		{"a --wait 0", 75, `the minimum hold of former holder "nightly" (token `},
		{"a --wait 100ms", 75, "the minimum hold of former holder"},
	} {
		code, _, said := outcome(t, latchkey(t, p, strings.Fields("lock "+tc.args+" -- true")...))
		if code != tc.code || !strings.Contains(said, tc.says) {
			t.Errorf("%.40q: got %d, %q; want %d, %q", tc.args, code, said, tc.code, tc.says)
		}
	}
}
