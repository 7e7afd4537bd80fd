package store

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

func saved(revision int64, authRevision uint64) []byte {
	var file bytes.Buffer
	backup.Save(&file, revision, func(b *backup.Writer) error {
		b.Lease(&pb.LeaseGrantRequest{ID: 1, TTL: 1})
		b.Auth(&pb.AuthStatusResponse{AuthRevision: authRevision})
		return nil
	})
	return file.Bytes()
}

func serving(content []byte) http.HandlerFunc { return partly(content, len(content), nil) }

// stored is a complete backup of cluster 0.
type stored struct {
	sequence uint64
	started  int64
	serve    http.HandlerFunc
}

// routed serves each name from its handler. The listing of a single object agrees with that handler.
func routed(handlers map[string]http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		name := r.URL.Query().Get("prefix")
		if handlers[name] == nil {
			handlers[path.Base(r.URL.Path)].ServeHTTP(w, r)
			return
		}
		s3, object := newMockS3(), httptest.NewRecorder()
		if handlers[name].ServeHTTP(object, r); object.Code == http.StatusOK {
			s3.objects[name] = object.Body.Bytes()
		}
		s3.ServeHTTP(w, r)
	}
}

func bucketWith(t *testing.T, backups ...stored) *bucket {
	t.Helper()
	s3 := newMockS3()
	handlers := map[string]http.Handler{"backups": s3}
	for _, b := range backups {
		id := ID{Sequence: b.sequence, Started: b.started}
		s3.objects[id.Name()], s3.objects[id.ChecksumName()], handlers[id.Name()] = nil, nil, b.serve
	}
	return scripted(t, routed(handlers))
}

func TestCandidatesAreOrderedByData(t *testing.T) {
	older, newer, zeroed := serving(saved(10, 1)), serving(saved(20, 1)), serving(make([]byte, 544))
	for name, want := range map[string][]stored{
		"emptied":            {{1, 2, newer}, {25, 1, older}},
		"wrong clock":        {{2, 1, newer}, {1, 2, older}},
		"both":               {{1, 1, newer}, {25, 2, older}},
		"only users changed": {{1, 1, serving(saved(20, 2))}, {25, 2, newer}},
		"idle":               {{2, 1, newer}, {1, 2, newer}},
		"damaged":            {{4, 4, zeroed}, {3, 3, newer}, {2, 2, zeroed}, {1, 1, older}},
		"damaged on mirror":  {{1, 2, zeroed}, {25, 1, newer}},
		"later format":       {{2, 2, serving(append([]byte("latchkey backup 9\n"), noise(99)...))}, {1, 1, newer}},
		"archived":           {{2, 2, newer}, {1, 1, failing(403, "InvalidObjectState")}},
		"just pruned":        {{2, 2, newer}, {1, 1, failing(404, "NoSuchKey")}},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := bucketWith(t, want...)
			got, err := Candidates(t.Context(), b)
			if !slices.EqualFunc(got[0], want, func(c Candidate, s stored) bool { return c.Sequence == s.sequence }) {
				t.Errorf("%s: %+v, %v", name, got, err)
			}
			if _, revision, err := Highest(t.Context(), b); revision != 20 {
				t.Errorf("%s: the highest revision is %d: %v", name, revision, err)
			}
		})
	}
}

func TestCandidatesDoNotGuess(t *testing.T) {
	for _, fault := range []http.HandlerFunc{hang, failing(403, "AccessDenied")} {
		synctest.Test(t, func(t *testing.T) {
			backups, began := []stored{{99, 99, serving(saved(1, 1))}}, time.Now()
			for i := range uint64(5 * concurrentReads) {
				backups = append(backups, stored{i, 0, fault})
			}
			_, err := Candidates(t.Context(), bucketWith(t, backups...))
			if expectUnreadable(t, err, "find the newest"); time.Since(began) > giveUpAfter+reconnectAfter {
				t.Errorf("took %v", time.Since(began))
			}
		})
	}
}

func TestVerifyTellsDamageFromFailure(t *testing.T) {
	intact, flipped := saved(1, 1), saved(1, 1)
	flipped[len(flipped)-1]++
	for name, test := range map[string]struct {
		first, later http.HandlerFunc
		want         error
	}{
		"flipped":            {serving(flipped), serving(flipped), backup.ErrDamaged},
		"truncated":          {serving(intact[:99]), serving(intact[:99]), backup.ErrDamaged},
		"empty":              {serving(nil), serving(nil), backup.ErrDamaged},
		"flipped in transit": {serving(flipped), serving(intact), nil},
		"cut once":           {partly(intact, 20, cut), serving(intact), nil},
		"cut for good":       {partly(intact, 20, cut), cut, backup.ErrUnreadable},
		"missing":            {failing(404, "NoSuchKey"), failing(404, "NoSuchKey"), backup.ErrUnreadable},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, err := Verify(t.Context(), scripted(t, test.first, routed(map[string]http.Handler{ID{}.Name(): test.later})), ID{})
			if !errors.Is(err, test.want) || errors.Is(err, backup.ErrDamaged) && errors.Is(err, backup.ErrUnreadable) {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}
