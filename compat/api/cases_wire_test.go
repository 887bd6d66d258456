package api

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/metadata"

	"quorate/compat/internal/apicase"
)

func init() {
	register("wire",
		apicase.Case{Name: "malformed requests", Run: func(c *apicase.C) {
			for _, method := range []string{apicase.RangePath, apicase.PutPath, "/etcdserverpb.KV/DeleteRange",
				"/etcdserverpb.KV/Txn", "/etcdserverpb.KV/Compact", "/etcdserverpb.Lease/LeaseGrant",
				"/etcdserverpb.Lease/LeaseRevoke", "/etcdserverpb.Maintenance/Status",
				"/etcdserverpb.Maintenance/Alarm", "/etcdserverpb.Maintenance/HashKV",
				"/etcdserverpb.Cluster/MemberList"} {
				c.Raw(method, []byte{0xff})
			}
			c.All()
		}},
		apicase.Case{Name: "kinds of malformed bytes", Run: func(c *apicase.C) {
			for _, body := range [][]byte{
				{0x0a}, {0x0a, 0x05, 'a'}, {0x08}, {0x00, 0x01}, {0x0b}, {0x0f},
				{0x18, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f},
				bytes.Repeat([]byte{0xff}, 100),
			} {
				c.Raw(apicase.RangePath, body)
			}
		}},
		apicase.Case{Name: "fields of a wrong type and unknown fields", Run: func(c *apicase.C) {
			c.Raw(apicase.RangePath, []byte{0x0d, 1, 2, 3, 4, 0x0a, 1, 'a'}) // the key has a numeric wire type, which etcd skips
			c.Raw(apicase.RangePath, []byte{0x0a, 1, 'a', 0xfa, 0x7f, 1, 'x'})
			c.Raw(apicase.RangePath, []byte{0x0a, 1, 'a', 0x0a, 1, 'b'})
			c.Raw(apicase.PutPath, []byte{0x0a, 1, 'a', 0x18, 0x80, 0x80, 0x00})
		}},
		apicase.Case{Name: "empty messages", Run: func(c *apicase.C) {
			for _, method := range []string{apicase.RangePath, apicase.PutPath, "/etcdserverpb.KV/DeleteRange",
				"/etcdserverpb.KV/Txn", "/etcdserverpb.Lease/LeaseRevoke",
				"/etcdserverpb.Maintenance/Status", "/etcdserverpb.Maintenance/HashKV",
				"/etcdserverpb.Cluster/MemberList", "/grpc.health.v1.Health/Check"} {
				c.Raw(method, nil)
			}
		}},
		apicase.Case{Name: "unknown method and service", Run: func(c *apicase.C) {
			for _, path := range []string{"/etcdserverpb.KV/Nonsense", "/etcdserverpb.KV/",
				"/nonsense.Service/Range", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
				"/etcdserverpb.KV/range", "/etcdserverpb.Watch/Nonsense",
				"/grpc.health.v1.Health/Nonsense"} {
				c.Raw(path, nil)
			}
		}},
		apicase.Case{Name: "malformed paths", Run: func(c *apicase.C) {
			for _, path := range []string{"/", "/etcdserverpb.KV", "//", "/a/b/c"} {
				c.H2(path, nil, apicase.Frame(0, nil))
			}
		}},
		apicase.Case{Name: "larger than the limit", Run: func(c *apicase.C) {
			for _, n := range []int{2097152 - 8, 2097152 - 7, 2097153, 5 << 20} {
				apicase.Call(c, fmt.Sprint(n), c.KV.Put,
					&pb.PutRequest{Key: []byte("a"), Value: make([]byte, n)})
			}
			c.All()
		}},
		apicase.Case{Name: "max-request-bytes", Flags: []string{"--max-request-bytes=1000"}, Run: func(c *apicase.C) {
			for _, n := range []int{800, 950, 1000, 525000, 525288, 600000} {
				apicase.Call(c, fmt.Sprint(n), c.KV.Put,
					&pb.PutRequest{Key: []byte("a"), Value: make([]byte, n)})
			}
			_, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 900)})
			c.Must(err)
			c.All()
		}},
		apicase.Case{Name: "truncated frames", Run: func(c *apicase.C) {
			// etcd never responds to a truncated frame, so only check that the server keeps serving.
			whole, overall := apicase.Frame(0, []byte{0x0a, 1, 'a'}), c.Ctx
			lines := len(c.Lines)
			for n := range whole {
				var cancel context.CancelFunc
				c.Ctx, cancel = context.WithTimeout(overall, 50*time.Millisecond)
				c.H2(apicase.RangePath, nil, whole[:n])
				cancel()
			}
			c.Ctx, c.Lines = overall, c.Lines[:lines]
			c.H2(apicase.RangePath, nil, whole)
			c.All()
		}},
		apicase.Case{Name: "frame that announces too much", Run: func(c *apicase.C) {
			c.H2(apicase.RangePath, nil, []byte{0, 0xff, 0xff, 0xff, 0xff, 1})
			c.H2(apicase.RangePath, nil, []byte{0, 0x00, 0x20, 0x00, 0x01, 1})
			c.H2(apicase.PutPath, nil, []byte{0, 0x7f, 0xff, 0xff, 0xff, 1})
		}},
		apicase.Case{Name: "unary call with two messages", Run: func(c *apicase.C) {
			one := apicase.Frame(0, []byte{0x0a, 1, 'a'})
			c.H2(apicase.RangePath, nil, append(bytes.Clone(one), one...))
		}},
		apicase.Case{Name: "compressed flag without an encoding", Run: func(c *apicase.C) {
			c.H2(apicase.RangePath, nil, apicase.Frame(1, []byte{0x0a, 1, 'a'}))
		}},
		apicase.Case{Name: "unknown flag", Run: func(c *apicase.C) { c.H2(apicase.RangePath, nil, apicase.Frame(7, []byte{0x0a, 1, 'a'})) }},
		apicase.Case{Name: "unknown encodings", Run: func(c *apicase.C) {
			for _, name := range []string{"deflate", "zstd", "snappy", "nonsense"} {
				c.H2(apicase.RangePath, map[string]string{"grpc-encoding": name}, apicase.Frame(1, []byte{1, 2, 3}))
				c.H2(apicase.RangePath, map[string]string{"grpc-encoding": name}, apicase.Frame(0, []byte{0x0a, 1, 'a'}))
			}
		}},
		apicase.Case{Name: "broken gzip", Run: func(c *apicase.C) {
			c.H2(apicase.RangePath, map[string]string{"grpc-encoding": "gzip"}, apicase.Frame(1, []byte{1, 2, 3}))
			c.H2(apicase.RangePath, map[string]string{"grpc-encoding": "identity"}, apicase.Frame(0, []byte{0x0a, 1, 'a'}))
		}},
		apicase.Case{Name: "gzip", Run: func(c *apicase.C) {
			p, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 10000)},
				grpc.UseCompressor(gzip.Name))
			c.Answer("put", p, err)
			q, err := c.KV.Range(c.Ctx, &pb.RangeRequest{Key: []byte("a")}, grpc.UseCompressor(gzip.Name))
			c.Answer("range", q, err)
		}},
		apicase.Case{Name: "content types", Run: func(c *apicase.C) {
			for _, kind := range []string{"application/grpc+proto", "application/grpc+json",
				"application/json", "text/plain", "application/grpc;x"} {
				c.H2(apicase.RangePath, map[string]string{"content-type": kind}, apicase.Frame(0, []byte{0x0a, 1, 'a'}))
			}
		}},
		apicase.Case{Name: "hasleader", Run: func(c *apicase.C) {
			ctx := metadata.AppendToOutgoingContext(c.Ctx, "hasleader", "true")
			p, err := c.KV.Put(ctx, &pb.PutRequest{Key: []byte("a")})
			c.Answer("put", p, err)
		}},
		apicase.Case{Name: "client api version", Run: func(c *apicase.C) {
			for _, version := range []string{"3.7", "nonsense", "", "\xff\xfe"} {
				ctx := metadata.AppendToOutgoingContext(c.Ctx, "client-api-version", version)
				p, err := c.KV.Put(ctx, &pb.PutRequest{Key: []byte("a")})
				c.Answer(fmt.Sprintf("put %q", version), p, err)
			}
		}},
		apicase.Case{Name: "tokens are ignored without auth", Run: func(c *apicase.C) {
			ctx := metadata.AppendToOutgoingContext(c.Ctx, "token", "nonsense", "authorization", "Bearer x")
			p, err := c.KV.Put(ctx, &pb.PutRequest{Key: []byte("a")})
			c.Answer("put", p, err)
		}},
		apicase.Case{Name: "timeouts in headers", Run: func(c *apicase.C) {
			for _, value := range []string{"1n", "0S", "nonsense", "99999999999S", "10S"} {
				headers := map[string]string{"grpc-timeout": value}
				if value == "1n" || value == "0S" {
					continue // which error comes first depends on timing
				}
				c.H2(apicase.RangePath, headers, apicase.Frame(0, []byte{0x0a, 1, 'a'}))
			}
		}},
		apicase.Case{Name: "cancelled before it is sent", Run: func(c *apicase.C) {
			ctx, cancel := context.WithCancel(c.Ctx)
			cancel()
			p, err := c.KV.Put(ctx, &pb.PutRequest{Key: []byte("a")})
			c.Answer("put", p, err)
			c.All()
		}},
		apicase.Case{Name: "malformed message on a watch stream", Run: func(c *apicase.C) {
			c.H2("/etcdserverpb.Watch/Watch", nil, apicase.Frame(0, []byte{0xff}))
			c.H2("/etcdserverpb.Lease/LeaseKeepAlive", nil, apicase.Frame(0, []byte{0xff}))
			c.H2("/etcdserverpb.KV/RangeStream", nil, apicase.Frame(0, []byte{0xff}))
			c.H2("/etcdserverpb.Maintenance/Snapshot", nil, apicase.Frame(0, []byte{0xff}))
		}},
		apicase.Case{Name: "garbage instead of HTTP", Run: func(c *apicase.C) {
			for _, text := range []string{"\x00\x01\x02\x03\r\n\r\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\ngarbage!!",
				"GET\r\n\r\n", strings.Repeat("x", 70000)} {
				conn, err := net.Dial("tcp", c.M.Endpoint())
				c.Must(err)
				_, _ = conn.Write([]byte(text))
				_ = conn.(*net.TCPConn).CloseWrite()
				_, _ = io.Copy(io.Discard, conn)
				conn.Close()
			}
			c.All()
		}},
		apicase.Case{Name: "bytes in keys are not text", Run: func(c *apicase.C) {
			c.Raw(apicase.PutPath, []byte{0x0a, 2, 0xff, 0xfe, 0x12, 1, 0x80})
			c.All()
		}},
	)
}
