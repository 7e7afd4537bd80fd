package api

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func opPut(key string) *pb.RequestOp { return opOf(&pb.PutRequest{Key: []byte(key)}) }

func opDel(key, end string) *pb.RequestOp {
	return opOf(&pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)})
}

func opGet(key string) *pb.RequestOp { return opOf(&pb.RangeRequest{Key: []byte(key)}) }

// opOf wraps a request of any kind.
func opOf(m proto.Message) *pb.RequestOp {
	switch r := m.(type) {
	case *pb.PutRequest:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r}}
	case *pb.DeleteRangeRequest:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}
	case *pb.RangeRequest:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
	case *pb.TxnRequest:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: r}}
	default:
		return &pb.RequestOp{}
	}
}

func ops(o ...*pb.RequestOp) []*pb.RequestOp { return o }
