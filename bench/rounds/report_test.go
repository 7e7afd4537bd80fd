package main

import (
	"strings"
	"testing"
)

func TestValuesLeaveOutWhatFailed(t *testing.T) {
	r := report{Samples: []sample{
		{Figure: "put-1", Server: "etcd", Round: 0, Values: map[string]float64{rate: 10}},
		{Figure: "put-1", Server: "etcd", Round: 1, Failed: "no leader"},
		{Figure: "put-1", Server: "etcd", Round: 2, Values: map[string]float64{rate: 1}, Failed: "kill"},
		{Figure: "put-1", Server: "latchkey", Round: 0, Values: map[string]float64{rate: 20}},
		{Figure: "put-8", Server: "etcd", Round: 0, Values: map[string]float64{rate: 30}},
	}}
	if got := r.values("put-1", "etcd", rate); len(got) != 1 || got[0] != 10 {
		t.Errorf("values = %v", got)
	}
	err := r.failures()
	if err == nil || !strings.Contains(err.Error(), "put-1 of etcd in round 2: no leader") {
		t.Errorf("failures = %v", err)
	}
	r.Samples = r.Samples[3:]
	if err := r.failures(); err != nil {
		t.Errorf("failures of a good run = %v", err)
	}
}
