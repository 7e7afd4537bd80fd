package health

import (
	"testing"

	"github.com/latchkey-db/latchkey/placement/vitals"
)

func TestMissingFiguresDifferFromZero(t *testing.T) {
	s := healthy()
	report := func(node uint64, backupAge float64) {
		s.Probes[node] = Probe{Vitals: vitals.Report{Version: "1.2.3", Series: map[vitals.Metric]map[string]series{ //nolint:exhaustive // only the free space matters
			vitals.FreeSpace: {"": {}}, vitals.BackupInterval: {"": {Value: 3600}}, vitals.BackupAge: {"": {Value: backupAge}},
		}}}
	}
	report(1, vitals.Infinite)
	down(2)(s)
	s.Probes[3] = Probe{}
	got := Check(s, nil)
	if m := got.Members[0]; !m.Responded || m.FreeBytes == nil || m.Version != "1.2.3" {
		t.Errorf("a member with a full disk: %v", m)
	}
	if m := got.Members[1]; m.Responded || m.FreeBytes != nil || m.Name != "n2" {
		t.Errorf("a member that is down: %v", m)
	}
	if m := got.Members[2]; !m.Responded || m.FreeBytes != nil || m.Version != "" {
		t.Errorf("a member without vitals: %v", m)
	}
	if !got.BackupsScheduled || got.BackupAgeSeconds != nil {
		t.Errorf("before the first backup: %v", got)
	}
	report(4, 60)
	report(5, 900)
	if age := Check(s, nil).GetBackupAgeSeconds(); age != 60 {
		t.Errorf("the newest backup is %d seconds old, want 60", age)
	}
}
