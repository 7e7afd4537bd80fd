package api

import (
	"encoding/json"
	"expvar"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/internal/base/redact"
)

// secretFlags are the flags whose values may contain a secret.
var secretFlags = []string{"initial-cluster-token", "auth-token", "discovery", "discovery-token", "discovery-user", "discovery-password"}

// commandLine returns the process's arguments without secrets. The pages that show them require no user.
func commandLine() []string {
	args := make([]string, len(os.Args))
	secretFollows := false
	for i, arg := range os.Args {
		flag, _, hasValue := strings.Cut(arg, "=")
		secret := slices.Contains(secretFlags, strings.TrimLeft(flag, "-"))
		switch {
		case secretFollows:
			args[i] = redact.Mask
		case secret && hasValue:
			args[i] = flag + "=" + redact.Mask
		default:
			args[i] = redact.Setting(arg)
		}
		secretFollows = secret && !hasValue
	}
	return args
}

// serveVars is expvar.Handler with a redacted command line.
func serveVars(w http.ResponseWriter, _ *http.Request) {
	vars := make(map[string]any)
	expvar.Do(func(v expvar.KeyValue) { vars[v.Key] = json.RawMessage(v.Value.String()) })
	vars["cmdline"] = commandLine()
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	_ = json.NewEncoder(w).Encode(vars) // the client may have disconnected
}

// serveCmdline is pprof.Cmdline with a redacted command line.
func serveCmdline(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, strings.Join(commandLine(), "\x00")) // the client may have disconnected
}
