package command_test

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/cmd/command"
)

func TestRestoreAfterACutDownload(t *testing.T) {
	file := saved(t)
	for laterETag, want := range map[string]string{`"same"`: "restored from revision 7", `"other"`: "may be intact"} {
		s3 := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Last-Modified", "Thu, 01 Jan 2026 00:00:00 GMT")
			if r.Header.Get("Range") != "" {
				w.Header().Set("ETag", laterETag)
				http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(file))
				return
			}
			w.Header().Set("ETag", `"same"`)
			w.Header().Set("Content-Length", strconv.Itoa(len(file)))
			w.Write(file[:40])
		}))
		t.Cleanup(s3.Close)
		var out strings.Builder
		command.Run(t.Context(), []string{"snapshot", "restore", "s3://backups/a.db?region=r&endpoint=" + s3.URL, "--data-dir", t.TempDir()},
			command.Streams{Out: &out, Err: &out, Environ: []string{"AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret"}})
		if !strings.Contains(out.String(), want) {
			t.Errorf("got %q, want %q", &out, want)
		}
	}
}
