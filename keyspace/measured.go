package keyspace

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/latchkey-db/latchkey/keyspace/validate"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// requestTimes is the latency histogram of requests.
type requestTimes struct {
	seconds *prometheus.HistogramVec
	// refusals counts the failures in seconds that are the normal response to their request.
	refusals prometheus.Counter
}

func newRequestTimes() requestTimes {
	return requestTimes{
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Namespace: "etcd", Subsystem: "server", Name: "request_duration_seconds",
			Help:    "Request latency in seconds, by type and success.",
			Buckets: prometheus.ExponentialBuckets(0.001, 2, 14),
		}, []string{"type", "success"}),
		refusals: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "latchkey_request_refusals_total",
			Help: "Unsuccessful requests whose caller lacked a permission or asked for a compacted revision.",
		}),
	}
}

// Describe implements prometheus.Collector.
func (t requestTimes) Describe(descs chan<- *prometheus.Desc) {
	t.seconds.Describe(descs)
	t.refusals.Describe(descs)
}

// Collect implements prometheus.Collector.
func (t requestTimes) Collect(metrics chan<- prometheus.Metric) {
	t.seconds.Collect(metrics)
	t.refusals.Collect(metrics)
}

func (t requestTimes) of(kind string, err error) prometheus.Observer {
	return t.seconds.WithLabelValues(kind, strconv.FormatBool(err == nil))
}

// observe records a request. It counts a refusal first, and Collect reads the refusals last, so that no scrape takes a
// refusal for another failure.
func (t requestTimes) observe(kind string, seconds float64, err error) {
	if err != nil && (Denied(err) || errors.Is(err, mvcc.ErrCompacted)) {
		t.refusals.Inc()
	}
	t.of(kind, err).Observe(seconds)
}

// since records the latency of a request.
func (t requestTimes) since(began time.Time, kind string, err error) {
	t.observe(kind, time.Since(began).Seconds(), err)
}

// timed calls the router and records the latency.
func timed[Request, Response any](
	ctx context.Context, t requestTimes, kind string, r Request, call func(context.Context, Request) (Response, error),
) (Response, error) {
	began := time.Now()
	resp, err := call(ctx, r)
	t.since(began, kind, err)
	return resp, err
}

// timedWrite records the latency of each write that is not declined. All writes of a batch have the same type.
func (k *Keyspace) timedWrite(ctx context.Context, b router.Batch) {
	began := time.Now()
	k.safeWrite(ctx, b)
	took, kind := time.Since(began).Seconds(), typeOfWrite(b.Writes[0])
	succeeded := k.times.of(kind, nil)
	for _, w := range b.Writes {
		if w.Err == nil {
			succeeded.Observe(took)
		} else if Declined(w.Err) == "" {
			k.times.observe(kind, took, w.Err)
		}
	}
}

// typeOfWrite returns etcd's label for a write. A lock command counts as a transaction.
func typeOfWrite(w *router.Write) string {
	switch r := w.Request.(type) {
	case *pb.PutRequest:
		return "Put"
	case *pb.DeleteRangeRequest:
		return "DeleteRange"
	case *pb.TxnRequest:
		if validate.IsReadOnly(r) {
			return "ReadonlyTxn"
		}
	}
	return "Txn"
}

// timedRead records the latency of range requests and reads of queues, but not of the lock service's peeks and checks of single entries.
func (k *Keyspace) timedRead(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	if q.Consistency.Internal() || q.Consistency == router.InShard && q.Filter == router.AllKeys {
		return k.safeRead(ctx, q)
	}
	return timed(ctx, k.times, "Range", q, k.safeRead)
}

// changeOf returns etcd's metric label for an auth change.
func changeOf(r *pb.InternalRaftRequest) string {
	name := "Unknown"
	r.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		if f.Message() == nil || f.Message().FullName() == proto.MessageName(r.GetHeader()) {
			return true
		}
		name = strings.TrimSuffix(string(f.Message().Name()), "Request")
		return false
	})
	return name
}
