//! A service that returns the calling node, and ways to call it.

use std::{convert::Infallible, sync::Arc};

use bytes::Bytes;
use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::membership::{CertifiedNode, End, Hello, HelloRefusal, PEER_PROTOCOL};
use exequatur_platform::{
    net::tls::{PreferredShares, provider},
    test_certificates::Pair,
};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Empty, Full};
use hyper::{body::Incoming, client::conn::http2::SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::{
    ClientConfig, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, verify_tls13_signature},
    version::{TLS12, TLS13},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
};
use tokio_rustls::client::TlsStream;

use crate::peer::{
    LocalPeerState as _, PeerHandler,
    limits::PeerLimits,
    testing::{TestNode, TestServer, World},
    transport::PeerIo,
};

pub(super) fn whoami() -> impl PeerHandler {
    tower::service_fn(|request: Request<Incoming>| async move {
        let caller = request.extensions().get::<CertifiedNode>().unwrap();
        Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(caller.node.to_string()))))
    })
}

/// Starts node 2 as the server and node 1 as the client.
pub(super) async fn two() -> (World, TestNode, TestNode, TestServer) {
    let mut world = World::new();
    let server = world.node(2).await;
    let serving = server.serve(PeerLimits::default(), whoami()).await;
    world.settle(2, serving.address);
    let client = world.node(1).await;
    (world, client, server, serving)
}

/// A connection for calls.
pub(super) struct Calls {
    sender: SendRequest<Empty<Bytes>>,
    connection: JoinSet<()>,
}

impl Calls {
    pub(super) async fn from_io(io: impl PeerIo) -> Self {
        let (sender, connection) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .handshake(TokioIo::new(io))
            .await
            .unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(async {
            let _ = connection.await; // The requests report a failed connection.
        });
        Self { sender, connection: tasks }
    }

    pub(super) async fn call(&mut self) -> Result<String, hyper::Error> {
        let request = Request::get("http://node/").body(Empty::new()).unwrap();
        let answer = self.sender.send_request(request).await?;
        let body = answer.into_body().collect().await?.to_bytes();
        Ok(String::from_utf8(body.to_vec()).unwrap())
    }

    /// Waits until the server closes the connection.
    pub(super) async fn ended(&mut self) {
        self.connection.join_next().await;
    }
}

/// A verifier that checks only that the server has the key of its certificate.
#[derive(Debug)]
struct AnyServerVerifier;

impl ServerCertVerifier for AnyServerVerifier {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

/// A client that is not a node of the federation.
pub(super) struct Stranger {
    pub(super) pair: Option<Pair>,
    pub(super) protocols: Vec<Vec<u8>>,
    pub(super) old: bool,
    pub(super) provider: Arc<CryptoProvider>,
}

impl Stranger {
    pub(super) fn with(pair: Pair) -> Self {
        Self {
            pair: Some(pair),
            protocols: vec![PEER_PROTOCOL.to_vec()],
            old: false,
            provider: provider(),
        }
    }

    /// Opens a TLS connection. The handshake is complete for the client, but the server may still
    /// reject it.
    pub(super) async fn connect(self, to: &TestServer) -> std::io::Result<TlsStream<TcpStream>> {
        let versions = if self.old { [&TLS12] } else { [&TLS13] };
        let builder = ClientConfig::builder_with_provider(self.provider)
            .with_protocol_versions(&versions)
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyServerVerifier));
        let mut config = match self.pair {
            Some(Pair { certificate, key }) => {
                let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
                builder.with_client_auth_cert(vec![certificate.der().clone()], key).unwrap()
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = self.protocols;
        config.kx_selector = &PreferredShares;
        let stream = TcpStream::connect(to.address).await?;
        let name = ServerName::try_from("localhost").unwrap();
        tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }

    /// Returns true if the server responds to a valid greeting of `node`.
    pub(super) async fn answered(
        self,
        to: &TestServer,
        node: &TestNode,
        server: &TestNode,
    ) -> bool {
        let Ok(mut io) = self.connect(to).await else { return false };
        let hello = hello(node, server, &channel(&io));
        greet(&mut io, &hello.seal()).await.is_some()
    }
}

pub(super) fn channel(io: &TlsStream<TcpStream>) -> FixedBytes<32> {
    let label = b"EXPORTER-exequatur-peer";
    FixedBytes(io.get_ref().1.export_keying_material([0; 32], label, None).unwrap())
}

/// Returns the greeting of `node` to `server` as the initiator.
pub(super) fn hello(node: &TestNode, server: &TestNode, channel: &FixedBytes<32>) -> Hello {
    let greeting = node.local_peer_state.greeting(server.id);
    let signature = node.greeter.key.sign(&greeting.signing_bytes(End::Initiator, channel));
    Hello { greeting, key: node.greeter.key.identity(), signature: signature.unwrap() }
}

/// Sends a frame, and returns the response. Returns `None` if the connection ends instead.
pub(super) async fn greet<Io: AsyncRead + AsyncWrite + Unpin>(
    io: &mut Io,
    frame: &[u8],
) -> Option<Vec<u8>> {
    io.write_u16(u16::try_from(frame.len()).unwrap()).await.ok()?;
    io.write_all(frame).await.ok()?;
    io.flush().await.ok()?;
    let mut answer = vec![0; io.read_u16().await.ok()?.into()];
    io.read_exact(&mut answer).await.ok()?;
    Some(answer)
}

/// Returns the server's decision in its response to a greeting.
pub(super) fn verdict(answer: &[u8]) -> Result<(), HelloRefusal> {
    match HelloRefusal::open(answer) {
        Ok(refused) => Err(refused),
        Err(_) => {
            Hello::open(answer).unwrap();
            Ok(())
        }
    }
}
