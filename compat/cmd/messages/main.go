// Command messages lists the protobuf messages of the etcd release that it is built with, one field per line. A diff of
// two outputs shows the API changes between two releases.
package main

import (
	"fmt"
	"os"
	"slices"

	_ "go.etcd.io/etcd/api/v3/authpb"
	_ "go.etcd.io/etcd/api/v3/etcdserverpb"
	_ "go.etcd.io/etcd/api/v3/membershippb"
	_ "go.etcd.io/etcd/api/v3/mvccpb"
	_ "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	_ "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	_ "go.etcd.io/etcd/server/v3/lease/leasepb"
	_ "go.etcd.io/etcd/server/v3/storage/wal/walpb"
	_ "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

var lines []string

func messages(list protoreflect.MessageDescriptors) {
	for i := range list.Len() {
		message := list.Get(i)
		for j := range message.Fields().Len() {
			field := message.Fields().Get(j)
			kind := field.Kind().String()
			if field.Message() != nil {
				kind = string(field.Message().FullName())
			}
			lines = append(lines, fmt.Sprintf("%s %d %s %s", field.FullName(), field.Number(), field.Cardinality(), kind))
		}
		messages(message.Messages())
		enums(message.Enums())
	}
}

func enums(list protoreflect.EnumDescriptors) {
	for i := range list.Len() {
		for j := range list.Get(i).Values().Len() {
			value := list.Get(i).Values().Get(j)
			lines = append(lines, fmt.Sprintf("%s.%s = %d", list.Get(i).FullName(), value.Name(), value.Number()))
		}
	}
}

func main() {
	protoregistry.GlobalFiles.RangeFiles(func(file protoreflect.FileDescriptor) bool {
		switch file.Package() {
		case "google.protobuf", "google.api":
			return true
		}
		messages(file.Messages())
		enums(file.Enums())
		for i := range file.Services().Len() {
			for j := range file.Services().Get(i).Methods().Len() {
				lines = append(lines, "rpc "+string(file.Services().Get(i).Methods().Get(j).FullName()))
			}
		}
		return true
	})
	slices.Sort(lines)
	for _, line := range lines {
		fmt.Fprintln(os.Stdout, line)
	}
}
