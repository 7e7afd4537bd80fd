package health

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/placement/vitals"
)

// awaits makes a node report long waits.
func awaits(node uint64, waits ...vitals.LongWait) func(Survey) {
	return func(s Survey) {
		p := s.Probes[node]
		if p.Vitals.Series == nil {
			p.Vitals.Series = make(map[vitals.Metric]map[string]series)
		}
		p.Vitals.Series[vitals.LongWaits] = map[string]series{"": {Value: float64(len(waits))}}
		p.Vitals.LongWaits = waits
		s.Probes[node] = p
	}
}

func TestALongWaitLeadsToTheHolder(t *testing.T) {
	for want, w := range map[string]vitals.LongWait{
		`has 1 waiter; "web:7" has held it for 2m0s`:                                 {Waiters: 1, Holder: "web:7", Holders: 1, Held: 2 * time.Minute},
		`has 2 waiters; "a\n" has held it for at least 3s`:                           {Waiters: 2, Holder: "a\n", Holders: 1, Held: 3 * time.Second, HeldAtLeast: true},
		`has held it for 1s, as the oldest of 4 holders`:                             {Waiters: 2, Holder: "web:7", Holders: 4, Held: time.Second},
		`has 2 waiters; a lock delay or minimum hold blocks it`:                      {Waiters: 2},
		`for at least 1m0s, and has no waiter at the moment; "w" has held it for 0s`: {WaitAtLeast: true, Holder: "w", Holders: 1},
	} {
		s := nearlyAlerting()
		w.Lock, w.Prefix, w.Wait = "a/b", "a/", time.Minute
		awaits(1, w)(s)
		awaits(2, w)(s) // the shard's former leader
		got := Check(s, nil)
		if len(got.GetWarnings()) != 1 || !got.GetOk() {
			t.Fatalf("got %v", got)
		}
		if f := got.GetWarnings()[0]; !strings.HasSuffix(f.GetText(), want) || f.GetConsole().GetLock() != "a/b" || f.GetConsole().GetPrefix() != "a/" {
			t.Errorf("got %v, want %s", f, want)
		}
		if remedy := got.GetWarnings()[0].GetRemedy(); !strings.Contains(remedy, "locks show a/b,") || strings.Contains(remedy, "stop the holder") != (w.Holders > 0) {
			t.Errorf("%s: the remedy is %q", want, remedy)
		}
	}
}

func TestOneTenantDoesNotHideAnother(t *testing.T) {
	var many []vitals.LongWait
	for i := range maxNamed {
		many = append(many, vitals.LongWait{Lock: fmt.Sprint("batch/", i), Prefix: "batch/", Wait: time.Hour})
	}
	s := nearlyAlerting()
	awaits(1, many...)(s)
	awaits(2, vitals.LongWait{Lock: "billing", Prefix: "billing/", Wait: time.Minute})(s)
	got := Check(s, nil).GetWarnings()
	if len(got) != maxNamed+1 || got[1].GetConsole().GetLock() != "billing" || got[1].GetConsole().GetPrefix() != "" || !strings.HasSuffix(got[maxNamed].GetText(), ": 1") {
		t.Errorf("got %v", got)
	}
}

func TestExpiriesAreReportedByPrefix(t *testing.T) {
	s := nearlyAlerting()
	reads(vitals.Expiries, `say \"hi\"/`, series{Increase: 3})(s)
	got := Check(s, nil).GetWarnings()
	if len(got) != 1 || !strings.HasPrefix(got[0].GetText(), `3 held locks under "say \"hi\"/" expired`) || got[0].GetConsole().GetPrefix() != `say "hi"/` {
		t.Errorf("got %v", got)
	}
}

func TestBinaryNamesDoNotBreakTheResponse(t *testing.T) {
	s := nearlyAlerting()
	awaits(1, vitals.LongWait{Lock: "z/\xff\xfe", Prefix: "z/\xff", Holder: "\xfd", Holders: 1})(s)
	reads(vitals.Expiries, `z/\xff`, series{Increase: 3})(s)
	got := Check(s, nil)
	if _, err := proto.Marshal(got); err != nil || len(got.GetWarnings()) != 2 || !strings.Contains(got.GetWarnings()[0].GetRemedy(), "show NAME,") {
		t.Errorf("got %v, %v", got, err)
	}
}
