package api

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// eventsField is the field number of events in a WatchResponse.
const eventsField = 11

// sendFragments splits a watch response into messages of less than maxBytes, and sets Fragment in all but the last. An
// event is never split, so a message with a single event may be larger.
func sendFragments(resp *pb.WatchResponse, maxBytes int, send func(*pb.WatchResponse) error) error {
	if len(resp.Events) < 2 || proto.Size(resp) < maxBytes {
		return send(resp)
	}
	// The size of a fragment without events. As in etcd, it includes the Fragment flag even for the last one.
	empty := proto.Size(&pb.WatchResponse{Header: resp.Header, WatchId: resp.WatchId, Fragment: true})
	events := resp.Events
	for len(events) > 0 {
		n, size := 0, empty
		for n < len(events) {
			size += protowire.SizeTag(eventsField) + protowire.SizeBytes(proto.Size(events[n]))
			if n > 0 && size >= maxBytes {
				break
			}
			n++
		}
		fragment := &pb.WatchResponse{
			Header:   resp.Header,
			WatchId:  resp.WatchId,
			Events:   events[:n:n],
			Fragment: n < len(events),
		}
		if err := send(fragment); err != nil {
			return err
		}
		events = events[n:]
	}
	return nil
}
