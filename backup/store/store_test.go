package store

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

func TestDirectoryNeverOverwrites(t *testing.T) {
	d := newDirectory(filepath.Join(t.TempDir(), "new"))
	d.usage = func(string) (vfs.DiskUsage, error) { return vfs.DiskUsage{}, nil }
	if err := d.Put(t.Context(), "a", bytes.NewReader(make([]byte, 2*syncBytes)), -1); err != nil {
		t.Fatal(err)
	}
	if d.Put(t.Context(), "a", strings.NewReader("x"), 1) == nil {
		t.Error("the second put succeeded")
	}
	if info, err := os.Stat(filepath.Join(d.path, "a")); err != nil || info.Size() != 2*syncBytes || info.Mode().Perm() != 0o600 {
		t.Errorf("%+v, %v", info, err)
	}
}

func TestDirectoryLeavesRoomForTheNode(t *testing.T) {
	d := newDirectory(t.TempDir())
	content := bytes.NewReader(make([]byte, 8<<20))
	d.usage = func(string) (vfs.DiskUsage, error) {
		return vfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: 122<<20 + uint64(content.Len())}, nil
	}
	if err := d.Put(t.Context(), "a", content, -1); err == nil || content.Len() != 5<<20 {
		t.Errorf("%v with %d bytes left", err, content.Len())
	}
}

// Opening a bucket sends no request.
func TestBucketNeedsExplicitSettings(t *testing.T) {
	const service, conflict = "AWS_ENDPOINT_URL_S3=http://127.0.0.1:1", "credentials=instance conflicts"
	for want, environ := range map[string][]string{
		"no S3 credentials":  {service, "AWS_EC2_METADATA_SERVICE_ENDPOINT=http://127.0.0.1:1"},
		"no S3 service":      staticKeys,
		"endpoint must be":   append([]string{"AWS_ENDPOINT_URL=http://id:hunter2@127.0.0.1:1"}, staticKeys...),
		"set both":           {service, staticKeys[1], "AWS_PROFILE=p"},
		"needs AWS_ROLE_ARN": {service, "AWS_WEB_IDENTITY_TOKEN_FILE=token"},
		"must use https":     {service, "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://agent.invalid/hunter2"},
		conflict:             {service, "AWS_WEB_IDENTITY_TOKEN_FILE=token"},
	} {
		transport := confinedTo(t, httptest.NewServer(http.NotFoundHandler()))
		_, err := newBucket(backup.Location{Bucket: "backups", InstanceCredentials: want == conflict}, environ, transport)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

// The file system hangs from each of an operation's calls in turn.
func TestHungDirectoryIsReported(t *testing.T) {
	for healthy, hung := int32(0), true; hung; healthy++ {
		synctest.Test(t, func(t *testing.T) {
			d := newDirectory(t.TempDir())
			d.usage = func(string) (vfs.DiskUsage, error) { return vfs.DiskUsage{}, nil }
			var calls atomic.Int32
			release := make(chan struct{})
			d.beforeCall = func() {
				if calls.Add(1) > healthy {
					<-release
				}
			}
			err := d.Put(t.Context(), "a", strings.NewReader("x"), 1)
			if err == nil {
				_, err = d.List(t.Context(), "")
			}
			if err == nil {
				if _, err = fetch(t.Context(), d, "a"); err != nil {
					expectUnreadable(t, err, errTimeout.Error())
				}
			}
			if err == nil {
				err = d.Delete(t.Context(), "a")
			}
			if hung = calls.Load() > healthy; hung != errors.Is(err, errTimeout) || hung && !strings.Contains(err.Error(), d.path) {
				t.Errorf("after %d calls: %v", healthy, err)
			}
			close(release)
			synctest.Wait()
		})
	}
}

func TestHungDirectoryHoldsFewThreads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDirectory(t.TempDir())
		var calls atomic.Int32
		release := make(chan struct{})
		d.beforeCall = func() {
			calls.Add(1)
			<-release
		}
		for range 2 * maxBlocked {
			d.List(t.Context(), "")
		}
		if calls.Load() != maxBlocked {
			t.Errorf("%d calls hang", calls.Load())
		}
		close(release)
		_, err := d.List(t.Context(), "")
		check(t, err)
	})
}

func TestProxyCannotAcknowledgeAChange(t *testing.T) {
	for i, proxy := range []http.HandlerFunc{http.NotFound, serving([]byte("<html/>")), func(http.ResponseWriter, *http.Request) {}} {
		synctest.Test(t, func(t *testing.T) {
			b := scripted(t, proxy)
			if put, del := b.Put(t.Context(), "a", strings.NewReader("x"), 1), b.Delete(t.Context(), "a"); put == nil || del == nil {
				t.Errorf("response %d: put: %v; delete: %v", i, put, del)
			}
		})
	}
}
