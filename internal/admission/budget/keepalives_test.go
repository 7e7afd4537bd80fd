package budget

import (
	"strconv"
	"testing"
)

func TestKeepaliveWorkersPerClient(t *testing.T) {
	for _, c := range []struct{ workers, clients, streams, want int }{
		{workers: 4096, clients: 1, streams: 1, want: 1024},
		{workers: 4096, clients: 2, streams: 8, want: 128},
		{workers: 4096, clients: 8, streams: 1, want: 512},
		{workers: 1024, clients: 1, streams: 1, want: 512},
		{workers: 100, clients: 1, streams: 1, want: 100},
	} {
		k := NewKeepalives(c.workers)
		var s *KeepaliveStream
		for i := range c.clients * c.streams {
			s = k.Stream(Client{Conn: strconv.Itoa(i % c.clients)})
			s.Begin(1)
		}
		if got := s.Workers(); got != c.want {
			t.Errorf("%+v: a stream gets %d workers", c, got)
		}
	}
}
