package command

import (
	"context"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-db/latchkey/api/expiries"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/lockjson"
)

func (in *inspector) expiredCommand(s Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use: "expired [PREFIX]", Short: "List the holders whose leases have recently expired, newest first",
		Args: arguments(0, 1), RunE: in.connected(s, in.expired), ValidArgsFunction: cobra.NoFileCompletions,
	}
	cmd.Flags().StringVar(&in.holder, "holder", "", "list only holders with this `text` in their name, metadata or value")
	return cmd
}

func (in *inspector) expired(ctx context.Context, args []string) error {
	var prefix, cursor string
	if len(args) > 0 {
		prefix = args[0]
	}
	covered := coverage{completeMs: math.MaxInt64}
	for first := true; first || cursor != ""; first = false {
		r := &latchkeyv1.ListExpiriesRequest{Prefix: prefix, Holder: in.holder, Cursor: cursor, Limit: pageSize}
		page, err := in.request(ctx, func(ctx context.Context) (*latchkeyv1.ListExpiriesResponse, error) {
			return in.expiries.ListExpiries(ctx, r, anySize)
		})
		if err != nil {
			return err
		}
		if first {
			in.out.columns("EXPIRED", "LOCK", "HOLDER", "TOKEN", "HELD", "METADATA")
		}
		// A node of release 1.3 ignores the holder.
		for _, e := range page.GetExpiries() {
			if expiries.Mentions(e.GetHolder(), in.holder) {
				in.out.expiry(e)
			}
		}
		if err := in.out.flush(); err != nil {
			return err
		}
		covered.add(page)
		cursor = page.GetCursor()
	}
	covered.print(in.notes)
	return nil
}

// coverage is what a list of expiries may lack.
type coverage struct {
	completeMs  int64
	silentNodes int32
}

func (c *coverage) add(page *latchkeyv1.ListExpiriesResponse) {
	c.completeMs, c.silentNodes = min(c.completeMs, page.GetCompleteMs()), max(c.silentNodes, page.GetSilentNodes())
	// A node of release 1.3 has no further pages, so the list ends with the oldest expiry of this one.
	if all := page.GetExpiries(); len(all) > 0 && page.GetMore() && page.GetCursor() == "" {
		c.completeMs = min(c.completeMs, all[len(all)-1].GetAgeMs())
	}
}

// print explains the list, also one in JSON, because an empty list would otherwise pass for proof that nothing has expired.
func (c *coverage) print(notes io.Writer) {
	if c.silentNodes > 0 {
		_, _ = fmt.Fprintf(notes, "The list may be incomplete, because %d of the nodes did not respond.\n", c.silentNodes)
	}
	complete := (time.Duration(c.completeMs) * time.Millisecond).Truncate(time.Second)
	_, _ = fmt.Fprintf(notes, "The list is complete for the last %v, for the locks that you may read. For older expiries, also search the nodes' logs.\n", complete)
}

func (p *printer) expiry(e *latchkeyv1.Expiry) {
	if p.json != nil {
		p.encode(lockjson.ExpiryOf(e))
		return
	}
	h := e.GetHolder()
	p.row(wholeSeconds(e.GetAgeMs())+" ago", e.GetLockKey(), who(h), h.GetFencingToken(), timeHeld(h), abbreviate(metadataOf(h)))
}
