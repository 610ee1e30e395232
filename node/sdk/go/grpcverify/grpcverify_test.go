package grpcverify_test

import (
	"context"
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	pb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"exequatur.example/sdk/grpcverify"
	"exequatur.example/sdk/verify"
	"exequatur.example/sdk/verify/verifytest"
)

const (
	check = pb.Health_Check_FullMethodName
	watch = pb.Health_Watch_FullMethodName
	// upload has no service. The server's handler for unknown methods receives its messages.
	upload = "/test.Files/Upload"
)

// A lab is a server with TLS, whose handlers tell the test what they see.
type lab struct {
	pb.UnimplementedHealthServer
	region      *verifytest.Region
	address     string
	certificate tls.Certificate
	// seen gets the caller's subject whenever a handler begins, or receives a message of upload.
	seen chan string
	// send makes Watch send a message.
	send chan struct{}
}

func newLab(t *testing.T, rules grpcverify.Rules) *lab {
	l := &lab{
		region:      verifytest.NewRegion(verifytest.Config{}),
		certificate: newCertificate(),
		seen:        make(chan string, 16),
		send:        make(chan struct{}, 16),
	}
	interceptor := must(grpcverify.New(must(l.region.Verifier(verify.Config{})), rules))
	transport := credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{l.certificate}, ClientAuth: tls.RequestClientCert})
	server := grpc.NewServer(append(interceptor.ServerOptions(), grpc.Creds(transport), grpc.UnknownServiceHandler(l.upload))...)
	pb.RegisterHealthServer(server, l)
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	l.address = listener.Addr().String()
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return l
}

func (l *lab) see(ctx context.Context) {
	subject := "nobody"
	if caller, ok := verify.FromContext(ctx); ok {
		subject = caller.Subject
	}
	l.seen <- subject
}

func (l *lab) Check(ctx context.Context, _ *pb.HealthCheckRequest) (*pb.HealthCheckResponse, error) {
	l.see(ctx)
	return &pb.HealthCheckResponse{}, nil
}

// Watch is a careless handler: it ignores errors, and reports success.
func (l *lab) Watch(_ *pb.HealthCheckRequest, stream pb.Health_WatchServer) error {
	l.see(stream.Context())
	for {
		select {
		case <-l.send:
			_ = stream.Send(&pb.HealthCheckResponse{})
		case <-stream.Context().Done():
			return nil
		}
	}
}

func (l *lab) upload(_ any, stream grpc.ServerStream) error {
	for {
		if err := stream.RecvMsg(&pb.HealthCheckRequest{}); err == io.EOF {
			l.seen <- "the end"
			return stream.SendMsg(&pb.HealthCheckResponse{})
		} else if err != nil {
			return err
		}
		l.see(stream.Context())
	}
}

func (l *lab) connect(t *testing.T, certificates ...tls.Certificate) *grpc.ClientConn {
	roots := x509.NewCertPool()
	roots.AddCert(must(x509.ParseCertificate(l.certificate.Certificate[0])))
	transport := credentials.NewTLS(&tls.Config{RootCAs: roots, ServerName: "service.test", Certificates: certificates})
	connection := must(grpc.NewClient(l.address, grpc.WithTransportCredentials(transport)))
	t.Cleanup(func() { connection.Close() })
	return connection
}

// call makes a unary call or opens a stream, and returns the result of its first message.
func (l *lab) call(t *testing.T, connection *grpc.ClientConn, method string, pairs ...string) (metadata.MD, error) {
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(t.Context(), pairs...))
	defer cancel()
	client := pb.NewHealthClient(connection)
	if method == check {
		var trailer metadata.MD
		_, err := client.Check(ctx, &pb.HealthCheckRequest{}, grpc.Trailer(&trailer))
		return trailer, err
	}
	l.send <- struct{}{}
	stream := must(client.Watch(ctx, &pb.HealthCheckRequest{}))
	if _, err := stream.Recv(); err != nil {
		return stream.Trailer(), err
	}
	return nil, nil
}

func wantCode(t *testing.T, err error, code codes.Code, text string) {
	t.Helper()
	if got := status.Convert(err); got.Code() != code || !strings.Contains(got.Message(), text) {
		t.Fatalf("got %v, want %v with %q", err, code, text)
	}
}

func TestRules(t *testing.T) {
	reads := grpcverify.Require("read")
	for _, method := range []string{check, watch} {
		for _, c := range []struct {
			name          string
			rules         grpcverify.Rules
			tokens        []string // The scope of each.
			isCutOff      bool
			code          codes.Code
			text, trailer string
			seen          string
		}{
			{name: "the scope", rules: grpcverify.Rules{method: reads}, tokens: []string{"read"}, seen: "alice"},
			{name: "public", rules: grpcverify.Rules{method: grpcverify.Public()}, tokens: []string{"read"}, seen: "nobody"},
			{name: "public without a token", rules: grpcverify.Rules{method: grpcverify.Public()}, seen: "nobody"},
			{name: "no rule", rules: grpcverify.Rules{upload: reads}, tokens: []string{"read"}, code: codes.PermissionDenied, text: "no rule"},
			{name: "the zero rule", rules: grpcverify.Rules{method: {}}, code: codes.Unauthenticated, trailer: "www-authenticate"},
			{name: "another scope", rules: grpcverify.Rules{method: reads}, tokens: []string{"write"}, code: codes.PermissionDenied, trailer: "www-authenticate"},
			{name: "two tokens", rules: grpcverify.Rules{method: reads}, tokens: []string{"read", "read"}, code: codes.Unauthenticated, text: "malformed"},
			{name: "cut off", rules: grpcverify.Rules{method: reads}, tokens: []string{"read"}, isCutOff: true, code: codes.Unavailable, trailer: "retry-after"},
		} {
			t.Run(method+"/"+c.name, func(t *testing.T) {
				l := newLab(t, c.rules)
				if c.isCutOff {
					l.region.CutOff(time.Hour)
				}
				var pairs []string
				for _, scope := range c.tokens {
					pairs = append(pairs, "authorization", "Bearer "+l.region.Issue(verifytest.Token{Scopes: []string{scope}}))
				}
				trailer, err := l.call(t, l.connect(t), method, pairs...)
				wantCode(t, err, c.code, c.text)
				if c.trailer != "" && len(trailer.Get(c.trailer)) != 1 {
					t.Errorf("the trailer %v lacks %s", trailer, c.trailer)
				}
				seen := ""
				if len(l.seen) > 0 {
					seen = <-l.seen
				}
				if seen != c.seen {
					t.Errorf("the handler has seen %q, want %q", seen, c.seen)
				}
			})
		}
	}
}

func TestNewRefusesNamesThatMatchNoMethod(t *testing.T) {
	verifier := must(verifytest.NewRegion(verifytest.Config{}).Verifier(verify.Config{}))
	for _, name := range []string{"", "Get", "shop.Orders/Get", "/shop.Orders/", "/shop.Orders/*"} {
		if _, err := grpcverify.New(verifier, grpcverify.Rules{name: grpcverify.Public()}); err == nil {
			t.Errorf("%q is accepted", name)
		}
	}
}

func TestARevocationEndsAStreamThatSends(t *testing.T) {
	for want, rule := range map[codes.Code]grpcverify.Rule{
		codes.Unauthenticated: grpcverify.Require(),
		codes.OK:              grpcverify.Require().OnlyAtStart(),
	} {
		l := newLab(t, grpcverify.Rules{watch: rule})
		token := l.region.Issue(verifytest.Token{})
		ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+token)
		stream := must(pb.NewHealthClient(l.connect(t)).Watch(ctx, &pb.HealthCheckRequest{}))
		l.send <- struct{}{}
		must(stream.Recv())
		must(0, l.region.Revoke(token))
		l.send <- struct{}{}
		_, err := stream.Recv()
		wantCode(t, err, want, "")
	}
}

func TestARevocationEndsAStreamThatReceives(t *testing.T) {
	l := newLab(t, grpcverify.Rules{upload: grpcverify.Require()})
	token := l.region.Issue(verifytest.Token{})
	ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+token)
	stream := must(l.connect(t).NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, upload))
	must(0, stream.SendMsg(&pb.HealthCheckRequest{}))
	<-l.seen
	must(0, l.region.Revoke(token))
	must(0, errors.Join(stream.SendMsg(&pb.HealthCheckRequest{}), stream.CloseSend()))
	wantCode(t, stream.RecvMsg(&pb.HealthCheckResponse{}), codes.Unauthenticated, "revoked")
	if len(l.seen) > 0 {
		t.Error("the handler has received a message after the revocation")
	}
}

func TestAnUploadIsNotCompletedAfterARevocation(t *testing.T) {
	for _, want := range []codes.Code{codes.OK, codes.Unauthenticated} {
		l := newLab(t, grpcverify.Rules{upload: grpcverify.Require()})
		token := l.region.Issue(verifytest.Token{})
		ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+token)
		stream := must(l.connect(t).NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, upload))
		must(0, stream.SendMsg(&pb.HealthCheckRequest{}))
		<-l.seen
		if want != codes.OK {
			must(0, l.region.Revoke(token))
		}
		must(0, stream.CloseSend())
		wantCode(t, stream.RecvMsg(&pb.HealthCheckResponse{}), want, "")
		if isCompleted := len(l.seen) > 0; isCompleted != (want == codes.OK) {
			t.Errorf("the client got %v, and the handler has seen the end: %v", want, isCompleted)
		}
	}
}

func TestATokenNeedsItsCertificate(t *testing.T) {
	l := newLab(t, grpcverify.Rules{check: grpcverify.Require()})
	own := newCertificate()
	token := l.region.Issue(verifytest.Token{Claims: map[string]any{"cnf": map[string]string{"x5t#S256": hash(own.Certificate[0])}}})
	call := func(certificates ...tls.Certificate) error {
		_, err := l.call(t, l.connect(t, certificates...), check, "authorization", "Bearer "+token)
		return err
	}
	wantCode(t, call(own), codes.OK, "")
	wantCode(t, call(newCertificate()), codes.Unauthenticated, "certificate")
	wantCode(t, call(), codes.Unauthenticated, "certificate")
}

func TestAProofNamesTheMethodAndIsUsedOnce(t *testing.T) {
	l := newLab(t, grpcverify.Rules{check: grpcverify.Require(), watch: grpcverify.Require()})
	key := jose.JSONWebKey{Key: newKey()}
	thumbprint := base64.RawURLEncoding.EncodeToString(must(key.Thumbprint(crypto.SHA256)))
	token := l.region.Issue(verifytest.Token{Claims: map[string]any{"cnf": map[string]string{"jkt": thumbprint}}})
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: key}, (&jose.SignerOptions{EmbedJWK: true}).WithType("dpop+jwt")))
	prove := func(method string) string {
		return must(must(signer.Sign(must(json.Marshal(map[string]any{
			"htm": "POST", "htu": "https://service.test" + method, "ath": hash([]byte(token)), "iat": time.Now().Unix(), "jti": rand.Text(),
		})))).CompactSerialize())
	}
	connection := l.connect(t)
	call := func(method, proof string) error {
		_, err := l.call(t, connection, method, "authorization", "DPoP "+token, "dpop", proof)
		return err
	}
	proof := prove(check)
	wantCode(t, call(check, proof), codes.OK, "")
	wantCode(t, call(check, proof), codes.Unauthenticated, "used before")
	wantCode(t, call(check, prove(watch)), codes.Unauthenticated, "`htu`")
	wantCode(t, call(check, ""), codes.Unauthenticated, "needs one proof")
	// The messages of a stream need no further proofs.
	wantCode(t, call(watch, prove(watch)), codes.OK, "")
}

func newKey() ed25519.PrivateKey {
	_, key, err := ed25519.GenerateKey(nil)
	return must(key, err)
}

func newCertificate() tls.Certificate {
	key := newKey()
	template := &x509.Certificate{DNSNames: []string{"service.test"}, NotAfter: time.Now().Add(time.Hour)}
	der := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

func hash(data []byte) string {
	sum := sha256.Sum256(data)
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
