package linear

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Send sends a transaction, and returns its result and revision. A single request without a comparison is sent as a plain
// Range, Put or DeleteRange.
func Send(ctx context.Context, client clientv3.KV, t Txn) (Result, int64, error) {
	if len(t.If) == 0 && len(t.Then) == 1 {
		response, err := client.Do(ctx, t.Then[0].op())
		if err != nil {
			return Result{}, 0, err
		}
		plain, revision := decode((*pb.RangeResponse)(response.Get()), (*pb.PutResponse)(response.Put()),
			(*pb.DeleteRangeResponse)(response.Del()))
		return Result{true, []Response{plain}}, revision, nil
	}
	response, err := client.Txn(ctx).
		If(convert(t.If, Compare.cmp)...).Then(convert(t.Then, Request.op)...).Else(convert(t.Else, Request.op)...).Commit()
	if err != nil {
		return Result{}, 0, err
	}
	return Result{response.Succeeded, convert(response.Responses, func(r *pb.ResponseOp) Response {
		inner, _ := decode(r.GetResponseRange(), r.GetResponsePut(), r.GetResponseDeleteRange())
		return inner
	})}, response.Header.Revision, nil
}

func convert[A, B any](items []A, one func(A) B) (converted []B) {
	for _, item := range items {
		converted = append(converted, one(item))
	}
	return converted
}

func (c Compare) cmp() clientv3.Cmp {
	field := map[Target]func(string) clientv3.Cmp{Value: clientv3.Value, Version: clientv3.Version,
		Created: clientv3.CreateRevision, Modified: clientv3.ModRevision}[c.Target](c.Key)
	if c.End != "" {
		field = field.WithRange(c.End)
	}
	if c.Target == Value {
		return clientv3.Compare(field, c.Relation, c.Value)
	}
	return clientv3.Compare(field, c.Relation, c.Number)
}

func (r Request) op() clientv3.Op {
	var options []clientv3.OpOption
	add := func(isSet bool, option clientv3.OpOption) {
		if isSet {
			options = append(options, option)
		}
	}
	add(r.End != "", clientv3.WithRange(r.End))
	add(r.Limit > 0, clientv3.WithLimit(r.Limit))
	add(r.CountOnly, clientv3.WithCountOnly())
	add(r.KeysOnly, clientv3.WithKeysOnly())
	add(r.Descending, clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend))
	add(r.PrevKV, clientv3.WithPrevKV())
	switch r.Kind {
	case Put:
		return clientv3.OpPut(r.Key, r.Value, options...)
	case Delete:
		return clientv3.OpDelete(r.Key, options...)
	default:
		return clientv3.OpGet(r.Key, options...)
	}
}

// decode converts the one response that is not nil.
func decode(get *pb.RangeResponse, put *pb.PutResponse, del *pb.DeleteRangeResponse) (Response, int64) {
	kvs := func(all ...*mvccpb.KeyValue) []KV {
		return convert(all, func(kv *mvccpb.KeyValue) KV {
			return KV{string(kv.Key), string(kv.Value), kv.Version, kv.CreateRevision, kv.ModRevision}
		})
	}
	switch {
	case get != nil:
		return Response{kvs(get.Kvs...), get.Count, get.More}, get.Header.GetRevision()
	case del != nil:
		return Response{KVs: kvs(del.PrevKvs...), Count: del.Deleted}, del.Header.GetRevision()
	case put.GetPrevKv() != nil:
		return Response{KVs: kvs(put.PrevKv)}, put.Header.GetRevision()
	default:
		return Response{}, put.GetHeader().GetRevision()
	}
}
