package lock

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestFormerHolderIsNamedAfterACompaction(t *testing.T) {
	for name, r := range map[string]Request{
		"minimum hold": {Minimum: time.Hour},
		"lock delay":   {Delay: time.Hour},
		"both":         {Minimum: time.Hour, Delay: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, whole, func(e *env) {
				r.Name, r.Client, r.HolderName, r.Metadata, r.TTL = "l", "cron", "web:7", "run 9", 2*time.Second
				g := e.take(&r)
				if former := e.queue().Former; former != nil {
					t.Errorf("a held lock has the former holder %+v", former)
				}
				time.Sleep(5 * time.Second)
				_, err := e.router.Compact(e.ctx(), &pb.CompactionRequest{Revision: e.put("clock", 0), Physical: true})
				check(t, err)

				_, err = e.Acquire(e.ctx(), &Request{Name: "l", TTL: time.Hour})
				refusal, refused := errors.AsType[*NotGrantedError](err)
				page, listErr := e.List(e.ctx(), &ListRequest{Holder: "run 9"})
				if !refused || listErr != nil || len(page.Locks) != 1 {
					t.Fatalf("the acquire: %v; the list: %+v, %v", err, page, listErr)
				}
				for source, f := range map[string]*Standing{"Get": e.queue().Former, "List": page.Locks[0].Former, "Acquire": refusal.Queue.Former} {
					if f == nil || f.Key != g.Key || f.Token != g.Token || f.Client != "cron" || f.HolderName != "web:7" || f.Metadata != "run 9" {
						t.Errorf("%s has the former holder %+v", source, f)
					}
				}

				// Deadlock detection must not take the remaining keys for the client's.
				resp, err := e.router.Range(e.ctx(), under("l/"))
				check(t, err)
				for _, kv := range resp.Kvs {
					if client := standingOf(kv).Client; client != "" {
						t.Errorf("%s belongs to the client %q", kv.Key, client)
					}
				}
			})
		})
	}
}
