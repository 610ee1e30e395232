// Package grpcverify checks the access tokens of an Exequatur region in a gRPC server.
//
// Every method needs a [Rule]. A method without one is refused, so that a new method is never open by mistake. Handlers
// get the caller from [verify.FromContext].
//
// A refusal has the code Unauthenticated, PermissionDenied or Unavailable, where HTTP has 401, 403 or 503. Its trailer
// has www-authenticate or retry-after.
//
// # Bound tokens
//
// A token that is bound to a certificate needs that certificate on the connection, so the server must end TLS itself
// and ask for client certificates.
//
// A token that is bound to a key needs a new proof (RFC 9449) in the metadata dpop of each call. A call is an HTTP/2
// request, so htm is POST, and htu is [verify.Config.BaseURL] followed by the full method, such as
// https://api.example/shop.Orders/Get.
//
// # Streams
//
// A stream can last longer than its token. So the token is checked again for each message in either direction, and the
// stream ends with a refusal once the token has expired or is revoked. The client then opens another one with a new
// token. [Rule.OnlyAtStart] turns that off for a method.
//
// A refusal ends the stream's context, but only the handler's return ends the stream. So a handler that sends in one
// goroutine and receives in another must return when the context ends, and not wait in Recv. Otherwise its client gets
// no more messages, and no error.
package grpcverify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"exequatur.example/sdk/verify"
)

// A Rule says who may call a method. The zero value requires a valid token, with any scopes.
type Rule struct {
	scopes        []string
	isPublic      bool
	isOnlyAtStart bool
}

// Require returns a rule that requires a valid token with all the scopes.
func Require(scopes ...string) Rule { return Rule{scopes: slices.Clone(scopes)} }

// Public returns a rule that lets everybody call, as health checks need. A token is not read, so
// [verify.FromContext] finds no caller.
func Public() Rule { return Rule{isPublic: true} }

// OnlyAtStart returns the rule for a stream that goes on after its token has expired or is revoked.
func (r Rule) OnlyAtStart() Rule {
	r.isOnlyAtStart = true
	return r
}

// Rules has the rule of each method by its full name, such as "/shop.Orders/Get". Generated code has these names as
// constants that end with _FullMethodName.
type Rules map[string]Rule

// An Interceptor applies rules to the calls of a server. It is safe for concurrent use.
type Interceptor struct {
	verifier *verify.Verifier
	rules    Rules
}

var fullMethod = regexp.MustCompile(`^/[^/*\s]+/[^/*\s]+$`)

// New returns an interceptor with a copy of the rules. It fails if a name is not that of a method.
func New(verifier *verify.Verifier, rules Rules) (*Interceptor, error) {
	if verifier == nil {
		return nil, errors.New("grpcverify: the verifier is nil: pass the result of verify.New")
	}
	for _, name := range slices.Sorted(maps.Keys(rules)) {
		if !fullMethod.MatchString(name) {
			return nil, fmt.Errorf("grpcverify: a rule is for %q: expected one method, such as /shop.Orders/Get", name)
		}
	}
	return &Interceptor{verifier: verifier, rules: maps.Clone(rules)}, nil
}

// ServerOptions returns the options of [grpc.NewServer] that install both interceptors. A server with only one would
// leave the other kind of method open.
func (i *Interceptor) ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(i.Unary), grpc.ChainStreamInterceptor(i.Stream)}
}

// Unary is a [grpc.UnaryServerInterceptor].
func (i *Interceptor) Unary(
	ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
) (any, error) {
	access, err := i.admit(ctx, info.FullMethod)
	if err != nil {
		// It fails only without a transport, and the status is the answer then too.
		_ = grpc.SetTrailer(ctx, trailerOf(err))
		return nil, statusOf(err)
	}
	if access != nil {
		ctx = verify.NewContext(ctx, access)
	}
	return handler(ctx, request)
}

// Stream is a [grpc.StreamServerInterceptor].
func (i *Interceptor) Stream(
	server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler,
) error {
	access, err := i.admit(stream.Context(), info.FullMethod)
	if err != nil {
		stream.SetTrailer(trailerOf(err))
		return statusOf(err)
	}
	if access == nil {
		return handler(server, stream)
	}
	ctx, cancel := context.WithCancelCause(verify.NewContext(stream.Context(), access))
	defer cancel(nil)
	guarded := &guardedStream{ServerStream: stream, ctx: ctx, cancel: cancel}
	if !i.rules[info.FullMethod].isOnlyAtStart {
		guarded.recheck = func() error { return i.verifier.Recheck(stream.Context(), access) }
	}
	err = handler(server, guarded)
	// The client must learn why messages are missing, whatever the handler has made of the error.
	if refusal := guarded.refusal.Load(); refusal != nil {
		stream.SetTrailer(trailerOf(*refusal))
		return statusOf(*refusal)
	}
	return err
}

// admit returns the caller, or nil for a public method.
func (i *Interceptor) admit(ctx context.Context, method string) (*verify.Access, error) {
	rule, ok := i.rules[method]
	if !ok {
		return nil, status.Errorf(codes.PermissionDenied, "the server's grpcverify.Rules have no rule for %.200q", method)
	}
	if rule.isPublic {
		return nil, nil
	}
	return i.verifier.VerifyCredentials(ctx, verify.Credentials{
		Authorization: strings.Join(metadata.ValueFromIncomingContext(ctx, "authorization"), ", "),
		Proof:         strings.Join(metadata.ValueFromIncomingContext(ctx, "dpop"), ", "),
		Method:        http.MethodPost,
		Target:        method,
		Certificate:   certificateOf(ctx),
	}, rule.scopes...)
}

func certificateOf(ctx context.Context) []byte {
	client, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}
	connection, ok := client.AuthInfo.(credentials.TLSInfo)
	if !ok || len(connection.State.PeerCertificates) == 0 {
		return nil
	}
	return connection.State.PeerCertificates[0].Raw
}

func statusOf(err error) error {
	var refusal *verify.Refusal
	if !errors.As(err, &refusal) {
		return err
	}
	if cause := refusal.Unwrap(); cause != nil {
		return status.FromContextError(cause).Err()
	}
	switch refusal.StatusCode() {
	case http.StatusForbidden:
		return status.Error(codes.PermissionDenied, refusal.Error())
	case http.StatusServiceUnavailable:
		return status.Error(codes.Unavailable, refusal.Error())
	default:
		return status.Error(codes.Unauthenticated, refusal.Error())
	}
}

func trailerOf(err error) metadata.MD {
	trailer := metadata.MD{}
	var refusal *verify.Refusal
	if errors.As(err, &refusal) {
		for name, values := range refusal.Header() {
			trailer.Set(name, values...)
		}
	}
	return trailer
}

// A guardedStream has the caller in its context, and passes no message after its token was refused.
type guardedStream struct {
	grpc.ServerStream
	ctx    context.Context
	cancel context.CancelCauseFunc
	// recheck is nil if the token is checked only at the start.
	recheck func() error
	// refusal is the first one. One goroutine may send while another receives.
	refusal atomic.Pointer[error]
}

func (s *guardedStream) Context() context.Context { return s.ctx }

func (s *guardedStream) SendMsg(message any) error {
	if err := s.check(); err != nil {
		return err
	}
	return s.ServerStream.SendMsg(message)
}

// RecvMsg checks after the message has arrived, because it can wait for any time. The end of the client's messages
// is checked too, because a handler commits an upload then.
func (s *guardedStream) RecvMsg(message any) error {
	if refusal := s.refusal.Load(); refusal != nil {
		return statusOf(*refusal)
	}
	err := s.ServerStream.RecvMsg(message)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if refused := s.check(); refused != nil {
		return refused
	}
	return err
}

func (s *guardedStream) check() error {
	if s.recheck != nil && s.refusal.Load() == nil {
		if err := s.recheck(); err != nil && s.refusal.CompareAndSwap(nil, &err) {
			s.cancel(err)
		}
	}
	if refusal := s.refusal.Load(); refusal != nil {
		return statusOf(*refusal)
	}
	return nil
}
