package command

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/lockjson"
)

func (in *inspector) expiredCommand(s Streams) *cobra.Command {
	return &cobra.Command{
		Use: "expired [PREFIX]", Short: "List the holders whose leases have recently expired, newest first",
		Args: arguments(0, 1), RunE: in.connected(s, in.expired), ValidArgsFunction: cobra.NoFileCompletions,
	}
}

func (in *inspector) expired(ctx context.Context, args []string) error {
	r := &latchkeyv1.ListExpiriesRequest{Limit: pageSize}
	if len(args) > 0 {
		r.Prefix = args[0]
	}
	resp, err := in.request(ctx, func(ctx context.Context) (*latchkeyv1.ListExpiriesResponse, error) {
		return in.expiries.ListExpiries(ctx, r, anySize)
	})
	if err != nil {
		return err
	}
	in.out.columns("EXPIRED", "LOCK", "HOLDER", "TOKEN", "HELD", "METADATA")
	for _, e := range resp.GetExpiries() {
		in.out.expiry(e)
	}
	if err := in.out.flush(); err != nil {
		return err
	}
	if resp.GetMore() {
		_, _ = fmt.Fprintln(in.notes, "Older expiries are left out. To see them, pass a longer prefix.")
	}
	if n := resp.GetSilentNodes(); n > 0 {
		_, _ = fmt.Fprintf(in.notes, "The list may be incomplete, because %d of the nodes did not respond.\n", n)
	}
	complete := (time.Duration(resp.GetCompleteMs()) * time.Millisecond).Truncate(time.Second)
	return in.remark("This covers the last %v, for the locks that you may read. For older expiries, also search the nodes' logs.", complete)
}

func (p *printer) expiry(e *latchkeyv1.Expiry) {
	if p.json != nil {
		p.encode(lockjson.ExpiryOf(e))
		return
	}
	age, h := time.Duration(e.GetAgeMs())*time.Millisecond, e.GetHolder()
	p.row(age.Round(time.Second).String()+" ago", e.GetLockKey(), who(h), h.GetFencingToken(), timeHeld(h), abbreviate(metadataOf(h)))
}
