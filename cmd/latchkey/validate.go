package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"os/user"

	"github.com/latchkey-db/latchkey/internal/base/redact"
	"github.com/latchkey-db/latchkey/node"
	"github.com/latchkey-db/latchkey/node/config"
)

// validate prints the findings of --validate, and returns the exit code of a start that would fail, or 0.
func validate(c *config.Config, stdout, stderr io.Writer) (code int) {
	count := make(map[node.Severity]int)
	for _, f := range node.Validate(c) {
		count[f.Severity]++
		_, _ = fmt.Fprintf(stdout, "%s: %s\n", f.Severity, redact.Message(f.Err.Error()))
		if f.Severity == node.SeverityError {
			code = cmp.Or(code, exitCode(f.Err))
		}
	}
	summary := fmt.Sprintf("checked as user %s; errors: %d, warnings: %d", currentUser(), count[node.SeverityError], count[node.SeverityWarning])
	if code != 0 {
		_, _ = fmt.Fprintf(stderr, "latchkey: the configuration is invalid (%s)\n", summary)
	} else {
		_, _ = fmt.Fprintf(stdout, "the configuration is valid (%s)\n", summary)
	}
	return code
}

// currentUser returns the user's name, or the ID if the user has no name, as in many containers.
func currentUser() string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return fmt.Sprint(os.Getuid())
}
