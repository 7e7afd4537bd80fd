package jsonlog

import (
	"errors"
	"log/slog"
	"math"
	"net"
	"strings"
	"testing"
	"time"
)

func TestAttributesConform(t *testing.T) {
	for want, log := range map[string]func(*slog.Logger){
		`"shard":3,"took":1000,"here":true`: func(l *slog.Logger) {
			l.Info("m", slog.Uint64("shard", 3), slog.Duration("took", time.Microsecond), slog.Bool("here", true))
		},
		`"shards":[1,2],"peers":[]`: func(l *slog.Logger) {
			l.Info("m", slog.Any("shards", []uint64{1, 2}), slog.Any("peers", []string(nil)))
		},
		`"node":{"name":"n1","id":"a"}`: func(l *slog.Logger) {
			l.Info("m", slog.Group("node", slog.String("name", "n1"), slog.String("id", "a")))
		},
		`"count":"7","address":"127.0.0.1:1","error":"gone","sums":"map[a:1]","expires":"1970-01-01T00:00:00Z"`: func(l *slog.Logger) {
			l.Info("m", slog.Int("count", 7), slog.Any("address", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1}), slog.Any("error", errors.New("gone")),
				slog.Any("sums", map[string]int{"a": 1}), slog.Time("expires", time.Unix(0, 0).UTC()), slog.Any("reason", nil))
		},
		`"node_text":"all","shards_text":"4","shard_text":"x","here_text":"1","sources_text":"[a]"`: func(l *slog.Logger) {
			l.Info("m", slog.String("node", "all"), slog.Int("shards", 4), slog.String("shard", "x"), slog.Int("here", 1), slog.Any("sources", []string{"a"}))
		},
		`"token":9007199254740991,"revision_text":"9007199254740992","term_text":"18446744073709551615"`: func(l *slog.Logger) {
			l.Info("m", slog.Int64("token", 1<<53-1), slog.Int64("revision", 1<<53), slog.Uint64("term", math.MaxUint64))
		},
		`"user":"u","shard":3`: func(l *slog.Logger) {
			l = l.With(slog.Int("shard", 1), slog.String("user", "u"))
			l.With(slog.Int("shard", 2)).Info("m", slog.Int("shard", 3))
		},
		`"attr_time":"a","attr_level":"b","attr_msg":"c","max_size_x":"d","attr__id":"e","attr_1":"f"`: func(l *slog.Logger) {
			l.Info("m", slog.String("time", "a"), slog.String("Level", "b"), slog.String("msg", "c"),
				slog.String("max-size.x", "d"), slog.String("_id", "e"), slog.String("1", "f"))
		},
		`"a":"1","g_b":"2","g_error_code":"3","g_c":"4"`: func(l *slog.Logger) {
			l.With(slog.Int("a", 1)).WithGroup("g").With(slog.Int("b", 2)).
				Info("m", slog.Group("error", slog.Int("code", 3)), slog.Group("", slog.Int("c", 4)))
		},
	} {
		var out strings.Builder
		log(slog.New(NewHandler(&out, nil)))
		if _, got, _ := strings.Cut(out.String(), `"level":"INFO","msg":"m",`); got != want+"}\n" {
			t.Errorf("got %swant %s", &out, want)
		}
	}
}

func TestRecordsShareNoAttributes(t *testing.T) {
	var out strings.Builder
	log := slog.New(NewHandler(&out, nil)).With(slog.Int("shard", 1), slog.String("user", "u"))
	log.Info("first", slog.Int("shard", 2))
	log.Info("second")
	if !strings.HasSuffix(out.String(), `"msg":"second","shard":1,"user":"u"}`+"\n") {
		t.Errorf("got %s", &out)
	}
}

func TestTimeHasMicroseconds(t *testing.T) {
	var out strings.Builder
	r := slog.NewRecord(time.Unix(0, 123456789).UTC(), slog.LevelInfo, "m", 0)
	if err := NewHandler(&out, nil).Handle(t.Context(), r); err != nil || !strings.Contains(out.String(), `"1970-01-01T00:00:00.123456Z"`) {
		t.Errorf("got %s, %v", &out, err)
	}
}
