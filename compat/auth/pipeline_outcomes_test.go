package auth

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"

	"quorate/compat/harness"
)

// succeeded is the outcome of a request without an error. Every other outcome is a code and a text.
const succeeded = "ok"

var refusalCodes = map[string]codes.Code{noUser: codes.InvalidArgument, badToken: codes.Unauthenticated, denied: codes.PermissionDenied}

// permittedErrors holds the outcomes of the requests that fail although they are permitted.
var permittedErrors = map[string]string{
	"Campaign":             "Unknown: etcdserver: requested lease not found",
	"Downgrade":            "InvalidArgument: etcdserver: wrong downgrade target version format",
	"LeaseRevoke":          "NotFound: etcdserver: requested lease not found",
	"Lock":                 "Unknown: etcdserver: requested lease not found",
	"MemberAdd":            "FailedPrecondition: etcdserver: Peer URLs already exists",
	"MemberPromote":        "NotFound: etcdserver: member not found",
	"MemberRemove":         "NotFound: etcdserver: member not found",
	"MemberUpdate":         "NotFound: etcdserver: member not found",
	"MoveLeader":           "FailedPrecondition: etcdserver: bad leader transferee",
	"Proclaim":             "Unknown: etcdserver: requested lease not found",
	"RoleAdd":              "InvalidArgument: etcdserver: role name is empty",
	"RoleDelete":           "FailedPrecondition: etcdserver: role name not found",
	"RoleGet":              "FailedPrecondition: etcdserver: role name not found",
	"RoleGrantPermission":  "InvalidArgument: etcdserver: permission not given",
	"RoleRevokePermission": "FailedPrecondition: etcdserver: role name not found",
	"UserAdd":              "FailedPrecondition: etcdserver: user name already exists",
	"UserChangePassword":   "FailedPrecondition: etcdserver: user name not found",
	"UserDelete":           "FailedPrecondition: etcdserver: user name not found",
	"UserGet":              "FailedPrecondition: etcdserver: user name not found",
	"UserGrantRole":        "FailedPrecondition: etcdserver: user name not found",
	"UserRevokeRole":       "FailedPrecondition: etcdserver: user name not found",

	"DELETE /v2/keys/absent":  `404 {"errorCode":100,"message":"Key not found","cause":"/absent"}`,
	"PUT /v2/auth/enable":     `409 {"message":"auth: already enabled"}`,
	"GET /v2/auth/users/x":    `404 {"message":"auth: User x does not exist."}`,
	"PUT /v2/auth/users/x":    `400 {"message":"Invalid JSON in request body."}`,
	"DELETE /v2/auth/users/x": `404 {"message":"auth: User x does not exist"}`,
	"GET /v2/auth/roles/x":    `404 {"message":"auth: Role x does not exist."}`,
	"PUT /v2/auth/roles/x":    `400 {"message":"Invalid JSON in request body."}`,
	"DELETE /v2/auth/roles/x": `404 {"message":"auth: Role x doesn't exist."}`,
	"POST /members/promote/1": "404 membership: ID not found",
	"POST /leases":            "404 lease not found",
	"POST /leases/internal":   "404 lease not found",
}

// v3Outcome returns the outcome that a method must have at every entry point.
func v3Outcome(method, refusal string) string {
	switch {
	case refusal == "":
		return cmp.Or(permittedErrors[method], succeeded)
	case slices.Contains(strings.Fields("Lock Unlock Campaign Proclaim Leader Observe Resign"), method):
		return "Unknown: etcdserver: " + refusal
	case method == "Watch":
		return fmt.Sprintf("canceled: rpc error: code = %s desc = etcdserver: %s", refusalCodes[refusal], refusal)
	}
	return fmt.Sprintf("%s: etcdserver: %s", refusalCodes[refusal], refusal)
}

var (
	v2Index      = regexp.MustCompile(`,"index":\d+`)
	grpcError    = regexp.MustCompile(`^[A-Z][a-z]\w+: `)
	cancelReason = regexp.MustCompile(`cancel_reason: *"(.*)"`)
)

// httpOutcome takes the status and the body of a response of the v2 API or the peer port.
func httpOutcome(answer string) string {
	if strings.HasPrefix(answer, "20") {
		return succeeded
	}
	return v2Index.ReplaceAllString(answer, "")
}

// grpcOutcome takes an error or a response in the text format.
func grpcOutcome(answer string) string {
	if match := cancelReason.FindStringSubmatch(answer); match != nil {
		return "canceled: " + match[1]
	}
	if grpcError.MatchString(answer) || answer == "EOF" {
		return answer
	}
	return succeeded
}

var httpStatuses = map[codes.Code]string{
	codes.OK: "200", codes.InvalidArgument: "400", codes.FailedPrecondition: "400", codes.OutOfRange: "400",
	codes.Unauthenticated: "401", codes.PermissionDenied: "403", codes.NotFound: "404", codes.Unknown: "500",
}

// jsonOutcome takes the first line of a response. The HTTP status, which a websocket lacks, must match the code.
func jsonOutcome(status, line string) string {
	type failure struct {
		Code    codes.Code
		Message string
	}
	var body struct {
		failure
		Error  failure
		Result struct {
			CancelReason string `json:"cancel_reason"`
		}
	}
	err := json.Unmarshal([]byte(line), &body)
	switch failed := cmp.Or(body.failure, body.Error); {
	case err != nil || status != "" && status != httpStatuses[failed.Code]:
		return status + " " + line
	case failed.Code != codes.OK:
		return fmt.Sprintf("%s: %s", failed.Code, failed.Message)
	case body.Result.CancelReason != "":
		return "canceled: " + body.Result.CancelReason
	}
	return succeeded
}

// TestPipelineExpectsWhatEtcdAnswers sends the cells of TestPipelineChecksEveryEntryPoint to etcd.
func TestPipelineExpectsWhatEtcdAnswers(t *testing.T) {
	harness.Parallel(t)
	for _, name := range []string{"gRPC", "JSON over HTTP/1.1"} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			f := newTestbed(t, harness.Real)
			for _, c := range entryPoints[name](f) {
				// etcd's gateway rejects every certificate that has a name, and etcd gives a refused observer no error.
				if !f.isGRPC && strings.HasSuffix(c.title, ", certificate") || strings.HasSuffix(c.method, "/Observe") && c.refusal != "" {
					continue
				}
				// etcd serves a read only at exactly the token's revision.
				status, err := f.client.Auth().AuthStatus(t.Context(), &pb.AuthStatusRequest{})
				f.certs.Must(err)
				f.tokenRevision = status.AuthRevision
				if got := c.send(); got != c.outcome {
					t.Errorf("%s: expected %q, got %.300q", c.title, c.outcome, got)
				}
				if c.disablesUsers {
					f.client.Prepare("auth enable")
				}
			}
		})
	}
}
