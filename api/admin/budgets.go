package admin

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// budgetsMaxAge is how long a snapshot is reused. A snapshot visits every client, and no budget limits its route.
const budgetsMaxAge = 250 * time.Millisecond

type budgetsJSON struct {
	Budgets []budgetJSON `json:"budgets"`
}

type budgetJSON struct {
	Name     string             `json:"name"`
	Limit    int64              `json:"limit"`
	Used     int64              `json:"used"`
	Waiting  int64              `json:"waiting"`
	Waits    uint64             `json:"waits"`
	WaitedMs int64              `json:"waited_ms"`
	Refusals uint64             `json:"refusals"`
	Heaviest []budgetClientJSON `json:"heaviest"`
}

type budgetClientJSON struct {
	User    string `json:"user"`
	Address string `json:"address"`
	Held    int64  `json:"held"`
	Waiting int64  `json:"waiting"`
}

// budgetCache holds the latest snapshot of the budgets.
type budgetCache struct {
	mu    sync.Mutex
	list  budgetsJSON
	taken time.Time
}

func (s *Service) listBudgets(context.Context, func(any) error) (any, error) {
	c := &s.budgets
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.taken) >= budgetsMaxAge {
		c.list, c.taken = budgetsOf(s.c.Budgets.Snapshot()), time.Now()
	}
	return c.list, nil
}

func budgetsOf(all []budget.Usage) budgetsJSON {
	list := make([]budgetJSON, len(all))
	for i, u := range all {
		heaviest := make([]budgetClientJSON, len(u.Heaviest))
		for j, c := range u.Heaviest {
			heaviest[j] = budgetClientJSON{User: c.Client.User, Address: c.Client.Conn, Held: c.Held, Waiting: int64(c.Waiting)}
		}
		list[i] = budgetJSON{
			Name: u.Name, Limit: u.Limit, Used: u.Used, Waiting: int64(u.Waiting),
			Waits: u.Waits, WaitedMs: u.Waited.Milliseconds(), Refusals: u.Refusals, Heaviest: heaviest,
		}
	}
	return budgetsJSON{list}
}
