package main

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// point is the end of one window of a long run. Each size is that of the largest node, in MiB.
type point struct {
	Second    int     `json:"second"`
	Rate      int     `json:"rate"`
	Resident  float64 `json:"resident"`
	Anonymous float64 `json:"anonymous"`
	Disk      float64 `json:"disk"`
}

// sampleSizes fills in the point's sizes.
func (r running) sampleSizes(p *point) error {
	for _, n := range r.nodes {
		resident, errResident := rig.RSS(n.pid)
		anonymous, errAnonymous := rig.Anonymous(n.pid)
		disk, errDisk := diskUsage(n.data)
		if err := errors.Join(errResident, errAnonymous, errDisk); err != nil {
			return fmt.Errorf("sample %s: %w", n.name, err)
		}
		p.Resident, p.Anonymous, p.Disk = max(p.Resident, resident), max(p.Anonymous, anonymous), max(p.Disk, disk)
	}
	return nil
}

// diskUsage returns the space allocated under dir, in MiB. Files may disappear meanwhile.
func diskUsage(dir string) (mib float64, err error) {
	err = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		var stat syscall.Stat_t
		if err == nil {
			err = syscall.Lstat(path, &stat)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		mib += float64(stat.Blocks) * 512 / (1 << 20)
		return err
	})
	return mib, err
}

// timelines writes a table for each long run, also for one that failed.
func (p page) timelines(b *strings.Builder) {
	for _, s := range p.report.Samples {
		if len(s.Timeline) < 2 {
			continue
		}
		fmt.Fprintf(b, "\n## Timeline of %s, %s, round %d\n\nSizes are those of the largest node.", s.Figure, s.Server, s.Round+1)
		if mean := s.Values[rate]; mean > 0 {
			slowest := s.Timeline[0].Rate
			for _, at := range s.Timeline {
				slowest = min(slowest, at.Rate)
			}
			fmt.Fprintf(b, " The slowest window has %s of the mean rate.", ratioText(float64(slowest)/mean))
		}
		b.WriteString("\n\n| second | operations/s | resident, MiB | anonymous, MiB | disk, MiB |\n|--:|--:|--:|--:|--:|\n")
		for _, at := range s.Timeline {
			fmt.Fprintf(b, "| %d | %d | %.0f | %.0f | %.0f |\n", at.Second, at.Rate, at.Resident, at.Anonymous, at.Disk)
		}
	}
}
