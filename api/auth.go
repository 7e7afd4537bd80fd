package api

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/keyspace"
)

// authService is etcd's Auth service.
type authService struct {
	pb.UnsafeAuthServer

	gate    *keyspace.Gate
	headers keyspace.Headers
	node    Node
	// cost is the bcrypt cost.
	cost      int
	passwords *passwordWork
	log       *slog.Logger
}

var _ pb.AuthServer = (*authService)(nil)

// change makes a change of users or roles, and returns the header of its response.
func (s *authService) change(ctx context.Context, r *pb.InternalRaftRequest) (*pb.ResponseHeader, error) {
	if err := s.gate.ChangeUsers(ctx, r); err != nil {
		return nil, err
	}
	return s.headers.Current(), nil
}

// AuthEnable enables authentication, unless a stranger could bypass it through a peer port.
func (s *authService) AuthEnable(ctx context.Context, r *pb.AuthEnableRequest) (*pb.AuthEnableResponse, error) {
	status, err := s.AuthStatus(ctx, new(pb.AuthStatusRequest))
	if err != nil {
		return nil, err
	}
	if !status.Enabled {
		if err := s.node.AwaitClosed(ctx); err != nil {
			return nil, cmp.Or(ctx.Err(), apierr.PublicToken(err))
		}
	}
	header, err := s.change(ctx, &pb.InternalRaftRequest{AuthEnable: r})
	if err != nil {
		return nil, err
	}
	return &pb.AuthEnableResponse{Header: header}, nil
}

// AuthDisable disables authentication.
func (s *authService) AuthDisable(ctx context.Context, r *pb.AuthDisableRequest) (*pb.AuthDisableResponse, error) {
	header, err := s.change(ctx, &pb.InternalRaftRequest{AuthDisable: r})
	if err != nil {
		return nil, err
	}
	return &pb.AuthDisableResponse{Header: header}, nil
}

// AuthStatus reports whether authentication is enabled. It needs no permission.
func (s *authService) AuthStatus(ctx context.Context, r *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	return keyspace.ReadUsers(ctx, s.gate, &pb.InternalRaftRequest{AuthStatus: r},
		func(users *auth.State, _ auth.Identity) (*pb.AuthStatusResponse, error) {
			return &pb.AuthStatusResponse{
				Header: s.headers.Current(), Enabled: users.Enabled, AuthRevision: users.Revision,
			}, nil
		})
}

// Authenticate issues a token for a password.
func (s *authService) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	token, err := s.gate.Login(ctx, r.GetName(), func(users *auth.State) (uint64, error) {
		return s.passwords.verify(ctx, users, r.GetName(), r.GetPassword())
	})
	if errors.Is(err, auth.ErrFailed) || errors.Is(err, auth.ErrNoPasswordUser) {
		s.log.LogAttrs(ctx, slog.LevelWarn, "authentication failed", slog.String("user", r.GetName()), slog.Any("error", err))
	}
	if err != nil {
		return nil, err
	}
	return &pb.AuthenticateResponse{Header: s.headers.Current(), Token: token}, nil
}

// hash returns the bcrypt hash of a password, after checking that the caller has the root role.
func (s *authService) hash(ctx context.Context, password string) (string, error) {
	// These checks are in etcd's order. They come first so that an unauthorized caller costs no hash.
	if err := auth.CheckPassword(password); err != nil {
		return "", apierr.Status(err)
	}
	if err := s.gate.Require(ctx, keyspace.NeedRoot); err != nil {
		return "", err
	}
	var hash string
	err := s.passwords.run(ctx, func() (err error) {
		hash, err = auth.Hash(password, s.cost)
		return err
	})
	return hash, apierr.Status(err)
}

// UserAdd adds a user.
func (s *authService) UserAdd(ctx context.Context, r *pb.AuthUserAddRequest) (*pb.AuthUserAddResponse, error) {
	add := &pb.AuthUserAddRequest{Name: r.GetName(), Options: r.GetOptions()}
	if !r.GetOptions().GetNoPassword() {
		var err error
		if add.HashedPassword, err = s.hash(ctx, r.GetPassword()); err != nil {
			return nil, err
		}
	}
	header, err := s.change(ctx, &pb.InternalRaftRequest{AuthUserAdd: add})
	if err != nil {
		return nil, err
	}
	return &pb.AuthUserAddResponse{Header: header}, nil
}

// UserGet returns the roles of a user.
func (s *authService) UserGet(ctx context.Context, r *pb.AuthUserGetRequest) (*pb.AuthUserGetResponse, error) {
	return keyspace.ReadUsers(ctx, s.gate, &pb.InternalRaftRequest{AuthUserGet: r},
		func(users *auth.State, id auth.Identity) (*pb.AuthUserGetResponse, error) {
			resp, err := users.UserGet(id, r)
			if err != nil {
				return nil, err
			}
			resp.Header = s.headers.Current()
			return resp, nil
		})
}

// UserList lists the users.
func (s *authService) UserList(ctx context.Context, r *pb.AuthUserListRequest) (*pb.AuthUserListResponse, error) {
	return keyspace.ReadUsers(ctx, s.gate, &pb.InternalRaftRequest{AuthUserList: r},
		func(users *auth.State, id auth.Identity) (*pb.AuthUserListResponse, error) {
			resp, err := users.UserList(id)
			if err != nil {
				return nil, err
			}
			resp.Header = s.headers.Current()
			return resp, nil
		})
}

// UserDelete deletes a user.
func (s *authService) UserDelete(ctx context.Context, r *pb.AuthUserDeleteRequest) (*pb.AuthUserDeleteResponse, error) {
	header, err := s.change(ctx, &pb.InternalRaftRequest{AuthUserDelete: r})
	if err != nil {
		return nil, err
	}
	return &pb.AuthUserDeleteResponse{Header: header}, nil
}

// UserChangePassword sets a user's password, which the client may have hashed.
func (s *authService) UserChangePassword(
	ctx context.Context, r *pb.AuthUserChangePasswordRequest,
) (*pb.AuthUserChangePasswordResponse, error) {
	change := &pb.AuthUserChangePasswordRequest{Name: r.GetName(), HashedPassword: r.GetHashedPassword()}
	if r.GetPassword() != "" {
		var err error
		if change.HashedPassword, err = s.hash(ctx, r.GetPassword()); err != nil {
			return nil, err
		}
	}
	header, err := s.change(ctx, &pb.InternalRaftRequest{AuthUserChangePassword: change})
	if err != nil {
		return nil, err
	}
	return &pb.AuthUserChangePasswordResponse{Header: header}, nil
}

// UserGrantRole gives a user a role.
func (s *authService) UserGrantRole(
	ctx context.Context, r *pb.AuthUserGrantRoleRequest,
) (*pb.AuthUserGrantRoleResponse, error) {
	header, err := s.change(ctx, &pb.InternalRaftRequest{AuthUserGrantRole: r})
	if err != nil {
		return nil, err
	}
	return &pb.AuthUserGrantRoleResponse{Header: header}, nil
}

// UserRevokeRole takes a role from a user.
func (s *authService) UserRevokeRole(
	ctx context.Context, r *pb.AuthUserRevokeRoleRequest,
) (*pb.AuthUserRevokeRoleResponse, error) {
	header, err := s.change(ctx, &pb.InternalRaftRequest{AuthUserRevokeRole: r})
	if err != nil {
		return nil, err
	}
	return &pb.AuthUserRevokeRoleResponse{Header: header}, nil
}

// RoleAdd adds a role.
func (s *authService) RoleAdd(ctx context.Context, r *pb.AuthRoleAddRequest) (*pb.AuthRoleAddResponse, error) {
	header, err := s.change(ctx, &pb.InternalRaftRequest{AuthRoleAdd: r})
	if err != nil {
		return nil, err
	}
	return &pb.AuthRoleAddResponse{Header: header}, nil
}

// RoleGet returns the permissions of a role.
func (s *authService) RoleGet(ctx context.Context, r *pb.AuthRoleGetRequest) (*pb.AuthRoleGetResponse, error) {
	return keyspace.ReadUsers(ctx, s.gate, &pb.InternalRaftRequest{AuthRoleGet: r},
		func(users *auth.State, id auth.Identity) (*pb.AuthRoleGetResponse, error) {
			resp, err := users.RoleGet(id, r)
			if err != nil {
				return nil, err
			}
			resp.Header = s.headers.Current()
			return resp, nil
		})
}

// RoleList lists the roles.
func (s *authService) RoleList(ctx context.Context, r *pb.AuthRoleListRequest) (*pb.AuthRoleListResponse, error) {
	return keyspace.ReadUsers(ctx, s.gate, &pb.InternalRaftRequest{AuthRoleList: r},
		func(users *auth.State, id auth.Identity) (*pb.AuthRoleListResponse, error) {
			resp, err := users.RoleList(id)
			if err != nil {
				return nil, err
			}
			resp.Header = s.headers.Current()
			return resp, nil
		})
}

// RoleDelete deletes a role and takes it from all users.
func (s *authService) RoleDelete(ctx context.Context, r *pb.AuthRoleDeleteRequest) (*pb.AuthRoleDeleteResponse, error) {
	header, err := s.change(ctx, &pb.InternalRaftRequest{AuthRoleDelete: r})
	if err != nil {
		return nil, err
	}
	return &pb.AuthRoleDeleteResponse{Header: header}, nil
}

// RoleGrantPermission grants a role a permission on a key range.
func (s *authService) RoleGrantPermission(
	ctx context.Context, r *pb.AuthRoleGrantPermissionRequest,
) (*pb.AuthRoleGrantPermissionResponse, error) {
	header, err := s.change(ctx, &pb.InternalRaftRequest{AuthRoleGrantPermission: r})
	if err != nil {
		return nil, err
	}
	return &pb.AuthRoleGrantPermissionResponse{Header: header}, nil
}

// RoleRevokePermission revokes a role's permissions on a key range.
func (s *authService) RoleRevokePermission(
	ctx context.Context, r *pb.AuthRoleRevokePermissionRequest,
) (*pb.AuthRoleRevokePermissionResponse, error) {
	header, err := s.change(ctx, &pb.InternalRaftRequest{AuthRoleRevokePermission: r})
	if err != nil {
		return nil, err
	}
	return &pb.AuthRoleRevokePermissionResponse{Header: header}, nil
}
