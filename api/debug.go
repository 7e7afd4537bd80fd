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

// keyFlags are the flags whose values are key names.
var keyFlags = []string{"initial-splits"}

// commandLine returns the process's arguments for a page that needs no login. It masks secrets, and also key names
// unless the caller may see them.
func (s *Server) commandLine(r *http.Request) []string {
	masked := secretFlags
	if !s.showsKeyNames(r) {
		masked = slices.Concat(secretFlags, keyFlags)
	}
	args := make([]string, len(os.Args))
	secretFollows := false
	for i, arg := range os.Args {
		flag, _, hasValue := strings.Cut(arg, "=")
		secret := slices.Contains(masked, strings.TrimLeft(flag, "-"))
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
func (s *Server) serveVars(w http.ResponseWriter, r *http.Request) {
	vars := make(map[string]any)
	expvar.Do(func(v expvar.KeyValue) { vars[v.Key] = json.RawMessage(v.Value.String()) })
	vars["cmdline"] = s.commandLine(r)
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	_ = json.NewEncoder(w).Encode(vars) // the client may have disconnected
}

// serveCmdline is pprof.Cmdline with a redacted command line.
func (s *Server) serveCmdline(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, strings.Join(s.commandLine(r), "\x00")) // the client may have disconnected
}
