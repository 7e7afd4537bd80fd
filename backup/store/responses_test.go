package store_test

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"path"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/backup/schedule"
	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

const page = "<html>Back soon<body>Down for maintenance</body></html>"

func respond(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "/login")
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

// static responds like a file server, whose headers are those of an object.
func static(body string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { store.ServeObject(w, r, []byte(body)) }
}

func listing(content string) http.HandlerFunc {
	return static("<ListBucketResult>" + content + "</ListBucketResult>")
}

var wrongResponses = map[string]http.HandlerFunc{
	"plain 404":             http.NotFound,
	"empty 404":             respond(404, ""),
	"HTML 404":              respond(404, page),
	"JSON 404":              respond(404, `{"message":"no route"}`),
	"foreign XML 404":       respond(404, "<Fault><Code>NoSuchBucket</Code></Fault>"),
	"cut 404":               respond(404, "<Error><Code>NoSuch"),
	"404 of another bucket": respond(404, "<Error><Code>NoSuchBucket</Code><BucketName>site</BucketName></Error>"),
	"404 of another key":    respond(404, "<Error><Code>NoSuchKey</Code><Key>index.html</Key></Error>"),
	"HTML 200":              respond(200, page),
	"empty 200":             respond(200, ""),
	"static page":           static(page),
	"static empty file":     static(""),
	"JSON 200":              static("{}"),
	"foreign XML 200":       static("<ListAllMyBucketsResult/>"),
	"error with 200":        static("<Error><Code>InternalError</Code></Error>"),
	"shortened backup":      static(string(store.Saved(1, 1)[:20])),
	"cut listing":           static("<ListBucketResult><Name>backups</Name>"),
	"listing without token": listing("<IsTruncated>true</IsTruncated>"),
	"endless listing":       listing("<IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>"),
	"listing without keys":  listing("<KeyCount>20</KeyCount>"),
	"another bucket":        listing("<Name>site</Name>"),
	"another prefix":        listing("<Prefix>site/</Prefix>"),
	"204":                   respond(204, ""),
	"206":                   respond(206, page),
	"301":                   respond(301, page),
	"302":                   respond(302, ""),
	"304":                   respond(304, ""),
	"307":                   respond(307, "<Error><Code>TemporaryRedirect</Code></Error>"),
	"401":                   respond(401, page),
	"HTML 403":              respond(403, page),
	"403":                   respond(403, "<Error><Code>AccessDenied</Code></Error>"),
	"410":                   respond(410, ""),
	"429":                   respond(429, ""),
	"500":                   respond(500, "<Error><Code>InternalError</Code></Error>"),
	"502":                   respond(502, page),
	"503":                   respond(503, ""),
	"closed connection":     func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	"silence":               func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
}

// destination has ten daily backups behind a faulty proxy.
type destination struct {
	store.Store
	// names are those of the backups, newest first.
	names  []string
	faults atomic.Int32
	healed atomic.Bool
}

func newDestination(t *testing.T, target string, wrong http.HandlerFunc) *destination {
	t.Helper()
	d, objects := new(destination), make(map[string][]byte)
	for day := range 10 {
		id := store.ID{Cluster: 1, Sequence: uint64(10 - day), Started: time.Now().AddDate(0, 0, -1-day).Unix()}
		objects[id.Name()], objects[id.ChecksumName()] = store.Saved(int64(id.Sequence), 1), []byte("sum")
		d.names = append(d.names, id.Name())
	}
	d.Store = store.BehindProxy(t, objects, func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
		if r.Method == http.MethodHead {
			t.Error("sent HEAD, whose response has no body to identify the store")
		}
		list, get := r.URL.Query().Has("list-type"), r.Method == http.MethodGet && slices.Contains(d.names[:5], path.Base(r.URL.Path))
		hit := map[string]bool{"all": true, "list": list, "get": get, "get then list": get || list && d.faults.Load() > 0}[target]
		if !hit || d.healed.Load() {
			s3.ServeHTTP(w, r)
			return
		}
		if d.faults.Add(1) > 1000 {
			t.Error("the requests do not end")
			d.healed.Store(true)
		}
		wrong(w, r)
	})
	return d
}

func (d *destination) restore(t *testing.T) {
	t.Helper()
	if ids, err := store.Complete(t.Context(), d); err == nil && len(ids) != len(d.names) {
		t.Errorf("listed %d backups", len(ids))
	}
	if name, _, err := store.Select(t.Context(), d, func(name string, err error) { t.Errorf("skipped %s: %v", name, err) }); !errors.Is(err, backup.ErrUnreadable) {
		t.Errorf("selected %q: %v", name, err)
	}
}

func (d *destination) join(t *testing.T) {
	t.Helper()
	if name, _, err := store.Highest(t.Context(), d); name == "" && (err == nil || errors.Is(err, fs.ErrNotExist)) {
		t.Errorf("an empty node finds no backup: %v", err)
	}
}

func (d *destination) prune(t *testing.T) {
	t.Helper()
	s := schedule.Start(schedule.Config{
		Store: d, Cluster: 1, Node: 1, Interval: time.Hour, Keep: 1, KeepDaily: 11, Leads: func() bool { return true },
		Write: func(_ context.Context, w io.Writer) error { return backup.NewWriter(w, 11).Close() }, Log: slog.New(slog.DiscardHandler),
	})
	defer s.Close()
	for began := time.Now(); s.Failures() == 0; time.Sleep(time.Second) {
		if time.Since(began) > 10*time.Minute {
			t.Error("no failure was reported")
			return
		}
	}
}

func TestWrongResponses(t *testing.T) {
	actions := map[string]func(*destination, *testing.T){"restore": (*destination).restore, "join": (*destination).join, "prune": (*destination).prune}
	for response, wrong := range wrongResponses {
		for _, target := range []string{"all", "list", "get", "get then list"} {
			for action, run := range actions {
				t.Run(path.Join(response, target, action), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						d := newDestination(t, target, wrong)
						if run(d, t); d.faults.Load() == 0 {
							t.Error("no request got the wrong response")
						}
						d.healed.Store(true)
						ids, err := store.Complete(t.Context(), d)
						if old := slices.DeleteFunc(ids, func(id store.ID) bool { return id.Node != 0 }); len(old) != len(d.names) {
							t.Errorf("%d of %d backups remain: %v", len(old), len(d.names), err)
						}
					})
				})
			}
		}
	}
}
