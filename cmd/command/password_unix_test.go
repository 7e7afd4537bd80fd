//go:build unix

package command

import (
	"io"
	"strings"
	"testing"

	"github.com/creack/pty"
	"github.com/google/go-cmp/cmp"
	"golang.org/x/term"
)

func TestPasswordPrompt(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t, "--bcrypt-cost=4")
	n.requireLogin()
	for typed, want := range map[string]int{"secret\r": 0, "secret\n": 0, "wrong\r": exitFailed, "sec\x03": exitFailed} {
		keyboard, terminal, err := pty.Open()
		n.must(nil, err)
		before, err := term.GetState(int(terminal.Fd()))
		n.must(before, err)
		var shown strings.Builder
		screen := onOutput(func(text string) (err error) {
			if shown.WriteString(text); strings.Contains(text, "Password: ") {
				_, err = keyboard.WriteString(typed)
			}
			return err
		})
		args := []string{"--user", "root", "--endpoints", n.Endpoint, "--command-timeout=1m", "quota", "list"}
		code := Run(t.Context(), args, Streams{In: terminal, Out: io.Discard, Err: screen})
		after, err := term.GetState(int(terminal.Fd()))
		n.must(terminal.Close(), err)
		echo, _ := io.ReadAll(keyboard) // it fails at the end, because the terminal is closed
		if shown.Write(echo); code != want || strings.Contains(shown.String(), typed[:3]) || !cmp.Equal(*before, *after, cmp.Comparer(func(a, b term.State) bool { return a == b })) {
			t.Errorf("%q: exit code %d, output %q, terminal %v, was %v", typed, code, shown.String(), after, before)
		}
		keyboard.Close()
	}
}
