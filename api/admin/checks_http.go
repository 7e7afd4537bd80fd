package admin

import (
	"context"
	"strconv"
	"time"

	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/system"
)

// checkMaxAge is how long the HTTP route reuses a result. A check probes every replica, and every open console polls it.
const checkMaxAge = 2 * time.Second

type checkJSON struct {
	OK               bool                `json:"ok"`
	Node             string              `json:"node"`
	Stale            bool                `json:"stale"`
	Problems         []findingJSON       `json:"problems"`
	Warnings         []findingJSON       `json:"warnings"`
	Members          []checkedMemberJSON `json:"members"`
	BackupsScheduled bool                `json:"backups_scheduled"`
	BackupAgeSeconds *int64              `json:"backup_age_seconds,omitempty"`
}

type findingJSON struct {
	Text    string             `json:"text"`
	Remedy  string             `json:"remedy"`
	Console *consoleRemedyJSON `json:"console,omitempty"`
}

type consoleRemedyJSON struct {
	Text   string `json:"text"`
	Page   string `json:"page,omitempty"`
	Prefix string `json:"prefix,omitempty"`
	Lock   string `json:"lock,omitempty"`
	Node   string `json:"node,omitempty"`
}

var consolePages = map[latchkeyv1.ConsoleRemedy_Page]string{
	latchkeyv1.ConsoleRemedy_PAGE_UNSPECIFIED: "",
	latchkeyv1.ConsoleRemedy_PAGE_LOCKS:       "locks",
	latchkeyv1.ConsoleRemedy_PAGE_EXPIRIES:    "expiries",
	latchkeyv1.ConsoleRemedy_PAGE_SHARDS:      "shards",
	latchkeyv1.ConsoleRemedy_PAGE_LOAD:        "load",
	latchkeyv1.ConsoleRemedy_PAGE_USAGE:       "usage",
}

type checkedMemberJSON struct {
	MemberID  string `json:"member_id"`
	Name      string `json:"name"`
	Zone      string `json:"zone,omitempty"`
	Responded bool   `json:"responded"`
	Version   string `json:"version,omitempty"`
	FreeBytes *int64 `json:"free_bytes,omitempty"`
}

// checkCache holds the latest result of a check.
type checkCache struct {
	// lock protects the other fields. It is a channel so that a canceled request stops waiting.
	lock     chan struct{}
	result   checkJSON
	finished time.Time
}

func newCheckCache() checkCache { return checkCache{lock: make(chan struct{}, 1)} }

// recentCheck runs at most one check at a time, and shares its result between requests.
func (s *Service) recentCheck(ctx context.Context, _ func(any) error) (any, error) {
	c := &s.checked
	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	if time.Since(c.finished) < checkMaxAge {
		return c.result, nil
	}
	check, err := s.c.Check(ctx, func(*system.State) ([]uint64, error) { return nil, nil })
	if err != nil {
		return nil, err
	}
	if ctx.Err() != nil { // canceled probes look like members that are down
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	c.result, c.finished = checkOf(check), time.Now()
	return c.result, nil
}

func checkOf(c *latchkeyv1.ClusterCheck) checkJSON {
	members := make([]checkedMemberJSON, len(c.GetMembers()))
	for i, m := range c.GetMembers() {
		members[i] = checkedMemberJSON{
			MemberID: strconv.FormatUint(m.GetMemberId(), 16), Name: m.GetName(), Zone: m.GetZone(),
			Responded: m.GetResponded(), Version: m.GetVersion(), FreeBytes: m.FreeBytes,
		}
	}
	return checkJSON{
		OK: c.GetOk(), Node: c.GetNode(), Stale: c.GetStale(), Problems: findingsOf(c.GetProblems()), Warnings: findingsOf(c.GetWarnings()),
		Members: members, BackupsScheduled: c.GetBackupsScheduled(), BackupAgeSeconds: c.BackupAgeSeconds,
	}
}

func findingsOf(findings []*latchkeyv1.Finding) []findingJSON {
	list := make([]findingJSON, len(findings))
	for i, f := range findings {
		list[i] = findingJSON{Text: f.GetText(), Remedy: f.GetRemedy()}
		if c := f.GetConsole(); c != nil {
			list[i].Console = &consoleRemedyJSON{Text: c.GetText(), Page: consolePages[c.GetPage()], Prefix: c.GetPrefix(), Lock: c.GetLock(), Node: c.GetNode()}
		}
	}
	return list
}
