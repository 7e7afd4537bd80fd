package login

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/internal/client/callstream"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// rig is a connection to a fake server whose token is its password.
type rig struct {
	*grpc.ClientConn

	// The server has the password, and the callback returns known. If that is empty, the callback hangs.
	password, known    atomic.Pointer[string]
	callbacks, pending atomic.Int64
	// trouble, if set, may delay or fail the callback.
	trouble atomic.Pointer[func() error]
	// expired has the server reject the next token.
	expired atomic.Bool
	// user is that of the last successful login.
	user atomic.Pointer[string]
	// frozen, if set, reports whether a login or a probe gets no response.
	frozen func() bool
	// hashTime delays logins, and latency delays both logins and probes.
	hashTime, latency time.Duration
	logins            atomic.Int64
	login             *Login
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := new(rig)
	r.set("old", "old")
	l := New(func(ctx context.Context) (string, string, error) {
		r.callbacks.Add(1)
		known := *r.known.Load()
		if trouble := r.trouble.Load(); trouble != nil {
			return "user", known, (*trouble)()
		}
		if time.Sleep(time.Millisecond); known == "" {
			<-ctx.Done()
		}
		return "user", known, ctx.Err()
	})
	r.login = l
	var err error
	r.ClientConn, err = grpc.NewClient("passthrough:127.0.0.1:1", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithChainUnaryInterceptor(l.Unary, r.unary), grpc.WithChainStreamInterceptor(l.Stream, r.stream))
	wantError(t, err, nil)
	t.Cleanup(func() { _ = r.Close(); time.Sleep(2 * timeout) })
	return r
}

func (r *rig) set(password, known string) {
	r.password.Store(&password)
	r.known.Store(&known)
}

func (r *rig) checkToken(ctx context.Context) error {
	if md, _ := metadata.FromOutgoingContext(ctx); r.expired.Swap(false) || !slices.Equal(md["token"], []string{*r.password.Load()}) {
		return rpctypes.ErrGRPCInvalidAuthToken
	}
	return nil
}

func (r *rig) unary(ctx context.Context, method string, req, resp any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
	login, _ := req.(*pb.AuthenticateRequest)
	granted, ok := resp.(*pb.AuthenticateResponse)
	if ok {
		r.logins.Add(1)
	} else if method != pb.Cluster_MemberList_FullMethodName {
		return r.checkToken(ctx)
	}
	if r.frozen != nil && r.frozen() {
		r.pending.Add(1)
		defer r.pending.Add(-1)
		<-ctx.Done()
		return ctx.Err()
	}
	time.Sleep(r.latency)
	if !ok {
		return rpctypes.ErrGRPCUserEmpty
	}
	time.Sleep(r.hashTime)
	if granted.Token = *r.password.Load(); login.GetPassword() != granted.Token {
		return rpctypes.ErrGRPCAuthFailed
	}
	r.user.Store(&login.Name)
	return nil
}

func (r *rig) stream(ctx context.Context, _ *grpc.StreamDesc, _ *grpc.ClientConn, _ string, _ grpc.Streamer, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, r.checkToken(ctx)
}

func (r *rig) call() error { return r.Invoke(context.Background(), "/call", nil, nil) }

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestFirstFailureIsPermanent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.set("new", "old")
		wantError(t, r.call(), rpctypes.ErrAuthFailed)
	})
}

func TestCallersShareLoginsAndBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		wantError(t, r.call(), nil)
		r.set("new", "old")
		var callers sync.WaitGroup
		for range 100 {
			callers.Go(func() {
				for err := r.call(); err != nil; err = r.call() {
					wantError(t, err, hedge.ErrRetry)
				}
			})
		}
		time.Sleep(10 * time.Second)
		r.set("new", "new")
		if callers.Wait(); r.callbacks.Load() > 20 {
			t.Errorf("%d logins", r.callbacks.Load())
		}
	})
}

func TestLastGoodCredentialsStandIn(t *testing.T) {
	for _, hangs := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r, stuck := newRig(t), make(chan struct{})
			defer close(stuck)
			wantError(t, r.call(), nil)
			r.trouble.Store(new(func() error {
				if hangs {
					<-stuck
				}
				return errors.ErrUnsupported
			}))
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			for range 10 {
				r.expired.Store(true)
				wantError(t, r.Invoke(ctx, "/call", nil, nil), nil)
			}
			r.set("new", "new")
			wantError(t, r.Invoke(ctx, "/call", nil, nil), hedge.ErrRetry)
			time.Sleep(timeout)
			r.trouble.Store(new(func() error { time.Sleep(timeout / 2); return nil }))
			wantError(t, r.Invoke(ctx, "/call", nil, nil), nil)
		})
	}
}

func TestHungCallbackBlocksNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, began := newRig(t), time.Now()
		wantError(t, r.call(), nil)
		r.set("old", "")
		_, err := r.NewStream(t.Context(), new(grpc.StreamDesc), "/stream")
		wantError(t, errors.Join(err, r.call()), nil)
		r.set("new", "new")
		if wantError(t, r.call(), nil); time.Since(began) > 2*patience {
			t.Errorf("the calls took %v", time.Since(began))
		}
	})
}

// Other calls advance the balancer too, so that each login can start at the same frozen endpoint.
func TestLoginAvoidsFrozenEndpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var last atomic.Int64
		r := newRig(t)
		r.frozen = func() bool { now := time.Now().UnixNano(); return last.Swap(now) != now }
		ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
		defer cancel()
		wantError(t, r.Invoke(ctx, "/call", nil, nil), nil)
	})
}

func TestSlowLoginIsSentOnce(t *testing.T) {
	for _, latency := range []time.Duration{0, time.Second, 4 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.latency, r.hashTime = latency, 4*time.Second-latency
			wantError(t, r.call(), nil)
			if n := r.logins.Load(); n != 1 {
				t.Errorf("with a latency of %v, the login was sent %d times", latency, n)
			}
		})
	}
}

func TestLoginLeavesADeadConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dead, spare := newRig(t), newRig(t)
		dead.frozen = func() bool { return true }
		brief, cancel := context.WithTimeout(t.Context(), patience/2)
		defer cancel()
		wantError(t, dead.Invoke(brief, "/call", nil, nil), context.DeadlineExceeded)
		ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
		defer cancel()
		wantError(t, dead.login.replace(ctx, spare.ClientConn, nil), nil)
	})
}

func TestLoginCancelsTheOtherAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.frozen = func() bool { return r.callbacks.Load() < 2 }
		wantError(t, r.call(), nil)
		if synctest.Wait(); r.pending.Load() > 0 {
			t.Errorf("%d logins are still pending", r.pending.Load())
		}
	})
}

func TestLockStreamKeepsItsToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		for range 3 {
			_, err := r.NewStream(t.Context(), new(grpc.StreamDesc), "/stream", new(callstream.KeepToken))
			wantError(t, err, nil)
		}
		if n := r.callbacks.Load(); n != 1 {
			t.Errorf("%d logins", n)
		}
	})
}

func TestLockStreamNeverOpensWithARejectedToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		wantError(t, r.call(), nil)
		r.set("new", "old")
		wantError(t, r.call(), hedge.ErrRetry)
		r.set("new", "new")
		r.hashTime = 4 * time.Second
		open := func() *callstream.KeepToken {
			keep := new(callstream.KeepToken)
			_, err := r.NewStream(t.Context(), new(grpc.StreamDesc), "/stream", keep)
			wantError(t, err, nil)
			return keep
		}
		first := open()
		r.set("newer", "newer")
		first.Rejected()
		second := open()
		r.set("newest", "newest")
		second.Rejected()
		first.Rejected() // a late report of an older token
		open()
	})
}

func TestSlowCallbackSwitchesUsers(t *testing.T) {
	for password, want := range map[string]string{"old": "green", "wrong": "blue"} {
		synctest.Test(t, func(t *testing.T) {
			var called atomic.Bool
			r, l := newRig(t), New(func(ctx context.Context) (string, string, error) {
				if !called.Swap(true) {
					return "blue", "old", nil
				}
				time.Sleep(timeout / 2)
				return "green", password, ctx.Err()
			})
			wantError(t, l.replace(t.Context(), r.ClientConn, nil), nil)
			wantError(t, l.replace(t.Context(), r.ClientConn, l.token.Load()), nil)
			standIn := l.token.Load()
			time.Sleep(timeout)
			if replaced := l.token.Load() != standIn; replaced != (want == "green") {
				t.Errorf("with password %q, the token was replaced: %v", password, replaced)
			}
			if wantError(t, l.replace(t.Context(), r.ClientConn, l.token.Load()), nil); *r.user.Load() != want {
				t.Errorf("%s stands in, want %s", *r.user.Load(), want)
			}
		})
	}
}
