package apicase

import (
	"context"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// In the cases below, each user's password is the user name followed by an exclamation mark.

// Auth is the service for users and roles.
func (c *C) Auth() pb.AuthClient { return pb.NewAuthClient(c.Conn) }

// As makes the calls in f with a user's token. An empty name makes anonymous calls.
func (c *C) As(name string, f func()) {
	before := c.Ctx
	defer func() { c.Ctx = before }()
	if name != "" {
		p, err := c.Auth().Authenticate(c.Ctx, &pb.AuthenticateRequest{Name: name, Password: name + "!"})
		c.Must(err)
		c.Ctx = fixture.WithToken(c.Ctx, p.Token)
	}
	f()
}

// Login authenticates a user, records the outcome in the transcript, and returns the token.
func (c *C) Login(name, password string) string {
	p, err := c.Auth().Authenticate(c.Ctx, &pb.AuthenticateRequest{Name: name, Password: password})
	if err != nil {
		c.Log("login of %q: %s", name, harness.Error(err))
		return ""
	}
	c.Log("login of %q: a token of %d parts", name, strings.Count(p.Token, ".")+1)
	return p.Token
}

// Manage runs etcdctl-like commands such as "user add ann" or "role grant r rw a b", and logs the results.
func (c *C) Manage(lines ...string) {
	for _, line := range lines {
		err := c.ManageRequest(strings.Fields(line))
		c.Log("%s: %s", line, harness.Error(err))
	}
}

// Prepare is like Manage, for setup commands that must succeed.
func (c *C) Prepare(lines ...string) {
	for _, line := range lines {
		if err := c.ManageRequest(strings.Fields(line)); err != nil {
			c.Fail("%s: %s", line, harness.Error(err))
		}
	}
}

var rights = map[string]authpb.Permission_Type{
	"r": authpb.Permission_READ, "w": authpb.Permission_WRITE, "rw": authpb.Permission_READWRITE,
}

func key(word string) []byte { return []byte(strings.ReplaceAll(word, "0x00", "\x00")) }

func (c *C) ManageRequest(words []string) error {
	at := func(i int) string {
		if i < len(words) {
			return words[i]
		}
		return ""
	}
	auth, ctx := c.Auth(), c.Ctx
	var err error
	switch at(0) + " " + at(1) {
	case "user add":
		_, err = auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: at(2), Password: at(2) + "!"})
	case "user cert":
		_, err = auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: at(2), Options: &authpb.UserAddOptions{NoPassword: true}})
	case "user delete":
		_, err = auth.UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: at(2)})
	case "user passwd":
		_, err = auth.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: at(2), Password: at(3)})
	case "user grant":
		_, err = auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: at(2), Role: at(3)})
	case "user revoke":
		_, err = auth.UserRevokeRole(ctx, &pb.AuthUserRevokeRoleRequest{Name: at(2), Role: at(3)})
	case "role add":
		_, err = auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: at(2)})
	case "role delete":
		_, err = auth.RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: at(2)})
	case "role grant":
		_, err = auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: at(2),
			Perm: &authpb.Permission{PermType: rights[at(3)], Key: key(at(4)), RangeEnd: key(at(5))}})
	case "role revoke":
		_, err = auth.RoleRevokePermission(ctx,
			&pb.AuthRoleRevokePermissionRequest{Role: at(2), Key: key(at(3)), RangeEnd: key(at(4))})
	case "auth enable":
		_, err = auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
	case "auth disable":
		_, err = auth.AuthDisable(ctx, &pb.AuthDisableRequest{})
	default:
		panic("no such command: " + strings.Join(words, " "))
	}
	return err
}

// People logs the auth status and all users and roles.
func (c *C) People() {
	auth := c.Auth()
	status, err := auth.AuthStatus(c.Ctx, &pb.AuthStatusRequest{})
	c.Answer("status", status, err)
	users, err := auth.UserList(c.Ctx, &pb.AuthUserListRequest{})
	c.Answer("users", users, err)
	for _, name := range users.GetUsers() {
		p, err := auth.UserGet(c.Ctx, &pb.AuthUserGetRequest{Name: name})
		c.Answer(name, p, err)
	}
	roles, err := auth.RoleList(c.Ctx, &pb.AuthRoleListRequest{})
	c.Answer("roles", roles, err)
	for _, name := range roles.GetRoles() {
		p, err := auth.RoleGet(c.Ctx, &pb.AuthRoleGetRequest{Role: name})
		c.Answer(name, p, err)
	}
}

// Guarded enables authentication with root, ann (who has role r), and bob (who has none).
func (c *C) Guarded(lines ...string) {
	c.Prepare("user add root", "user grant root root", "role add r", "user add ann", "user grant ann r", "user add bob")
	c.Prepare(lines...)
	c.Prepare("auth enable")
}

// Ask calls any method with one message, and describes the first response.
func (c *C) Ask(method protoreflect.MethodDescriptor, request proto.Message) string {
	ctx, cancel := context.WithTimeout(c.Ctx, 5*time.Second)
	defer cancel()
	path := "/" + string(method.Parent().FullName()) + "/" + string(method.Name())
	desc := &grpc.StreamDesc{ClientStreams: method.IsStreamingClient(), ServerStreams: method.IsStreamingServer()}
	stream, err := c.Conn.NewStream(ctx, desc, path)
	if err == nil {
		err = stream.SendMsg(request)
	}
	if err != nil {
		return harness.Error(err)
	}
	answer := dynamicpb.NewMessage(method.Output())
	if err := stream.RecvMsg(answer); err != nil {
		return harness.Error(err)
	}
	return answer.String()
}
