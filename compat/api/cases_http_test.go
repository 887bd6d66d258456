package api

import (
	"strings"

	"go.etcd.io/etcd/api/v3/version"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/compat/internal/apicase"
)

func grpcCode(err error) codes.Code { return status.Code(err) }

func init() {
	register("http",
		apicase.Case{Name: "version", Run: func(c *apicase.C) { c.HTTP("GET", "/version") }},
		apicase.Case{Name: "version by other methods", Run: func(c *apicase.C) {
			c.HTTP("POST", "/version")
			c.HTTP("PUT", "/version")
			c.HTTP("HEAD", "/version")
			c.HTTP("DELETE", "/version")
		}},
		apicase.Case{Name: "health", Run: func(c *apicase.C) {
			c.HTTP("GET", "/health")
			c.HTTP("GET", "/health?serializable=true")
			c.HTTP("GET", "/health?exclude=NOSPACE")
			c.HTTP("GET", "/health?exclude=nonsense&serializable=false")
		}},
		apicase.Case{Name: "health by other methods", Run: func(c *apicase.C) { c.HTTP("POST", "/health"); c.HTTP("HEAD", "/health") }},
		apicase.Case{Name: "livez", Run: func(c *apicase.C) {
			c.HTTP("GET", "/livez")
			c.HTTP("GET", "/livez?verbose")
			c.HTTP("GET", "/livez?verbose=false")
			c.HTTP("GET", "/livez/serializable_read")
			c.HTTP("GET", "/livez/serializable_read?verbose")
			c.HTTP("GET", "/livez?exclude=serializable_read")
			c.HTTP("GET", "/livez?exclude=serializable_read&verbose")
			c.HTTP("POST", "/livez")
		}},
		apicase.Case{Name: "readyz", Run: func(c *apicase.C) {
			c.HTTP("GET", "/readyz")
			c.HTTP("GET", "/readyz?verbose")
			c.HTTP("GET", "/readyz?exclude=data_corruption&exclude=nonsense&verbose")
			for _, name := range []string{"data_corruption", "serializable_read", "linearizable_read",
				"non_learner"} {
				c.HTTP("GET", "/readyz/"+name)
				c.HTTP("GET", "/readyz/"+name+"?verbose")
			}
			c.HTTP("HEAD", "/readyz")
		}},
		apicase.Case{Name: "unknown checks", Run: func(c *apicase.C) {
			c.HTTP("GET", "/readyz/nonsense")
			c.HTTP("GET", "/livez/linearizable_read")
			c.HTTP("GET", "/livez/")
			c.HTTP("GET", "/readyz/")
		}},
		apicase.Case{Name: "paths that are not there", Run: func(c *apicase.C) {
			for _, path := range []string{"/", "/nonsense", "/v2/keys/a", "/members", "/config",
				"/raft", "/v2", "/health/x", "/version/", "/debug/requests", "/debug/pprof/"} {
				c.HTTP("GET", path)
			}
			c.HTTP("POST", "/")
		}},
		apicase.Case{Name: "metrics", Run: func(c *apicase.C) {
			c.Put("a=1")
			body := c.HTTP("GET", "/metrics")
			for _, name := range []string{"etcd_server_has_leader 1", "etcd_server_is_leader 1",
				"etcd_server_proposals_committed_total ", "etcd_mvcc_db_total_size_in_bytes ",
				"etcd_server_version{server_version=\"" + version.Version + "\"} 1", "etcd_disk_wal_fsync_duration_seconds_count ",
				"etcd_disk_backend_commit_duration_seconds_count ",
				"grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} "} {
				c.Log("%s %v", name, strings.Contains(body, "\n"+name))
			}
		}},
	)
}
