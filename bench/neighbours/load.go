package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

// load is the state of the neighbour's process.
type load struct {
	endpoints []string
	conns     []*grpc.ClientConn
	size      int
	// ids, token and watches are the leases, the auth token and the streams from the neighbour's prepare.
	ids     []int64
	token   string
	watches []pb.Watch_WatchClient

	mu       sync.Mutex
	outcomes map[string]int
}

// misbehave loads a neighbour's data, waits for the end of the standard input, and runs the neighbour.
func misbehave(ctx context.Context, o options, out io.Writer) (err error) {
	n := neighbours[o.cases[0]]
	l := &load{endpoints: strings.Split(o.endpoints, ","), size: max(n.size*o.percent/100, 1), outcomes: make(map[string]int)}
	defer func() {
		for _, conn := range l.conns {
			err = errors.Join(err, conn.Close())
		}
	}()
	for i := range max(n.connections, len(l.endpoints)) {
		conn, err := grpc.NewClient(l.endpoints[i%len(l.endpoints)], grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
		if err != nil {
			return err
		}
		l.conns = append(l.conns, conn)
	}
	if n.prepare != nil {
		if err := n.prepare(l, ctx); err != nil {
			return err
		}
	}
	if _, err := fmt.Fprintln(out, "ready"); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, o.duration)
	defer cancel()
	var running sync.WaitGroup
	for i := range l.size {
		running.Go(func() {
			for again := true; again && ctx.Err() == nil; again = !n.once {
				l.count(ctx, n.call(l, ctx, i))
			}
		})
	}
	running.Wait()
	<-ctx.Done()
	var counts []string
	for _, outcome := range slices.Sorted(maps.Keys(l.outcomes)) {
		counts = append(counts, fmt.Sprintf("%s=%d", outcome, l.outcomes[outcome]))
	}
	_, err = fmt.Fprintln(out, strings.Join(counts, " "))
	return err
}

// count records the outcome of a call.
func (l *load) count(ctx context.Context, err error) {
	outcome := status.Code(err).String()
	if err != nil && ctx.Err() != nil {
		outcome = "unfinished"
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.outcomes[outcome]++
}

func (l *load) conn(i int) *grpc.ClientConn { return l.conns[i%len(l.conns)] }

// fill returns a step that writes keys under "n/", with values of a size in bytes.
func fill(keys, size int) func(*load, context.Context) error {
	return func(l *load, ctx context.Context) error {
		for first := 0; first < keys; first += 100 {
			txn := new(pb.TxnRequest)
			for i := range 100 {
				txn.Success = append(txn.Success, putOp(fmt.Sprintf("n/%06d", first+i), size))
			}
			if _, err := pb.NewKVClient(l.conn(0)).Txn(ctx, txn); err != nil {
				return err
			}
		}
		return nil
	}
}

func putOp(key string, size int) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: make([]byte, size)}}}
}

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

// filled returns a request for the keys that fill writes.
func filled() *pb.RangeRequest { return &pb.RangeRequest{Key: []byte("n/"), RangeEnd: []byte("n0")} }
