package command

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/pflag"

	"github.com/latchkey-db/latchkey/cmd/command/migrate"
)

// restoreQuietly runs snapshot restore for a single node.
func restoreQuietly(ctx context.Context, snapshot, dir string) error {
	var f restoreFlags
	set := pflag.NewFlagSet("restore", pflag.ContinueOnError)
	f.flags(set)
	if err := set.Set("data-dir", dir); err != nil {
		return err
	}
	return f.restore(ctx, snapshot, Streams{Out: io.Discard, Err: io.Discard})
}

// printForecast returns an error if a lease is too short.
func printForecast(out io.Writer, f migrate.Forecast) error {
	round := func(d time.Duration) time.Duration { return d.Round(100 * time.Millisecond) }
	if _, err := fmt.Fprintf(out, `Nothing was frozen. Members: %d, keys: %d, leases: %d, snapshot: %d MiB.
Writes would pause for about %v (snapshot %v, restore %v, switch %v), plus the time to copy the snapshot.
Renewals would pause for up to %v (the switch, and a client's reconnection), so a holder needs a TTL of at least %d s.
`, f.Members, f.Keys, f.Leases, f.Bytes>>20,
		round(f.Snapshot+f.Restore+f.Switch), round(f.Snapshot), round(f.Restore), round(f.Switch), round(f.Renewals), f.SafeTTL); err != nil {
		return err
	}
	if f.Short == 0 {
		_, err := fmt.Fprintln(out, "No lease is shorter than that.")
		return err
	}
	p := newPrinter(out, false)
	p.columns("SHORT LEASE", "TTL", "KEY")
	for _, lease := range f.Examples {
		p.row(fmt.Sprintf("%x", lease.ID), lease.TTL, string(lease.Key))
	}
	if err := p.flush(); err != nil {
		return err
	}
	return fmt.Errorf("%d of %d leases are too short, so their holders may lose their locks; raise the TTLs, or stop those clients for the migration", f.Short, f.Leases)
}
