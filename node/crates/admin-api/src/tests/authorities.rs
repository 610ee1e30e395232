//! Tests of invalid client certificates, and of CAs that change while the service runs.

use std::{fs, sync::Arc};

use exequatur_core::time::UnixTime;
use exequatur_platform::{
    telemetry::metrics::Metrics,
    test_certificates::{Authority, Pair},
};
use rcgen::ExtendedKeyUsagePurpose;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpStream, UnixStream},
};

use super::{
    super::{
        AdminClient, CallError, Cause, ConnectError, OperatorCredentials, OperatorEndpoint,
        clients::{ClientsError, ClientsWatch},
        connect,
    },
    lab::{Lab, NODE, OPERATOR, expired},
    requests::Look,
};

/// Returns whether a client with this certificate can make a call. With TLS 1.3, the client learns
/// of a refusal at its first read.
async fn is_admitted(lab: &Lab, pair: &Pair) -> bool {
    let client = match lab.with(pair).await {
        Ok(client) => client,
        Err(ConnectError::Unreachable { .. } | ConnectError::Protocol(_)) => return false,
        Err(other) => panic!("{other}"),
    };
    match client.send(&Look::default()).await {
        Ok(_) => true,
        Err(CallError::Broken { .. }) => false,
        Err(other) => panic!("{other}"),
    }
}

#[tokio::test]
async fn only_certificates_of_the_operator_ca_are_accepted() {
    let lab = Lab::remote().await;
    let good = lab.authority.sign(OPERATOR);
    assert!(is_admitted(&lab, &good).await);
    let stranger = Authority::new("operators");
    let cases = [
        ("another authority", stranger.sign(OPERATOR)),
        ("a node of another authority", stranger.sign(NODE)),
        (
            "for servers",
            lab.authority.sign_after(OPERATOR, |leaf| {
                leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
            }),
        ),
    ];
    for (what, pair) in cases {
        assert!(!is_admitted(&lab, &pair).await, "{what}");
    }
    assert!(lab.records().await.is_empty() && lab.counted.kinds().is_empty());
}

#[tokio::test]
async fn without_a_certificate_or_without_tls_there_is_no_connection() {
    let lab = Lab::remote().await;
    let mut roots = rustls::RootCertStore::empty();
    let ca = CertificateDer::from_pem_slice(lab.authority.pem.as_bytes());
    roots.add(ca.unwrap()).unwrap();
    let mut config =
        rustls::ClientConfig::builder_with_provider(exequatur_platform::net::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let stream = TcpStream::connect(lab.address()).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let mut stream = connector.connect("localhost".try_into().unwrap(), stream).await.unwrap();
    let error = stream.read_u8().await.unwrap_err();
    assert!(error.to_string().contains("CertificateRequired"), "{error}");

    let mut plain = TcpStream::connect(lab.address()).await.unwrap();
    let request = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    tokio::io::AsyncWriteExt::write_all(&mut plain, request).await.unwrap();
    let mut answer = Vec::new();
    // The server sends an alert and closes the connection, or closes it at once.
    drop(plain.read_to_end(&mut answer).await);
    assert!(answer.len() < 16, "{answer:?}");
}

#[tokio::test]
async fn the_admin_client_uses_the_hybrid_key_exchange() {
    let lab = Lab::remote().await;
    // This writes the files of the client.
    lab.with(&lab.authority.sign(OPERATOR)).await.unwrap();
    let credentials = OperatorCredentials {
        certificate: lab.path("client.pem"),
        private_key: lab.path("client.key"),
        ca: lab.path("ca.pem"),
    };
    let stream = connect::tls(lab.address(), &credentials).await.unwrap();
    let group = stream.get_ref().1.negotiated_key_exchange_group().unwrap();
    assert_eq!(group.name(), rustls::NamedGroup::X25519MLKEM768);
}

/// Returns a client that presents any certificate.
fn connector(lab: &Lab, Pair { certificate, key }: &Pair) -> tokio_rustls::TlsConnector {
    let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap().into_owned();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(der(&lab.authority.pem)).unwrap();
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let mut config =
        rustls::ClientConfig::builder_with_provider(exequatur_platform::net::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate.der().clone()], key)
            .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    tokio_rustls::TlsConnector::from(Arc::new(config))
}

#[tokio::test]
async fn the_client_names_an_expired_certificate_and_the_node_refuses_it() {
    let lab = Lab::remote().await;
    let pair = lab.authority.sign_after(OPERATOR, expired);
    let said = lab.with(&pair).await.unwrap_err().to_string();
    assert!(
        said.contains("nothing was sent") && said.contains("client.pem` is valid from 2020-01-01T"),
        "{said}"
    );
    let stream = TcpStream::connect(lab.address()).await.unwrap();
    let connected = connector(&lab, &pair).connect("localhost".try_into().unwrap(), stream).await;
    connected.unwrap().read_u8().await.unwrap_err();
}

#[tokio::test]
async fn each_connection_proves_its_certificate_again() {
    let lab = Lab::remote().await;
    let connector = connector(&lab, &lab.authority.sign(OPERATOR));
    for _ in 0..3 {
        let stream = TcpStream::connect(lab.address()).await.unwrap();
        let mut stream = connector.connect("localhost".try_into().unwrap(), stream).await.unwrap();
        // A session ticket would arrive with the first data.
        stream.read_u8().await.unwrap();
        let kind = stream.get_ref().1.handshake_kind();
        assert_eq!(kind, Some(rustls::HandshakeKind::Full));
    }
}

#[tokio::test]
async fn removing_a_ca_closes_its_open_connections() {
    let lab = Lab::remote().await;
    let client = lab.connect_as(OPERATOR).await;
    client.send(&Look::default()).await.unwrap();
    let another = Authority::new("operators");
    fs::write(lab.path("clients.pem"), &another.pem).unwrap();
    tokio::time::pause();
    tokio::time::advance(exequatur_platform::net::certificate::POLL_INTERVAL).await;
    tokio::time::resume();
    let refused = loop {
        match client.send(&Look::default()).await {
            Ok(_) => tokio::task::yield_now().await,
            Err(error) if error.cause() == Some(Cause::RateLimited) => {}
            Err(other) => break other,
        }
    };
    assert_eq!(refused.cause(), Some(Cause::NoRole), "{refused}");
    assert!(is_admitted(&lab, &another.sign(OPERATOR)).await);
}

#[tokio::test]
async fn a_client_refuses_a_service_of_another_authority() {
    let lab = Lab::remote().await;
    let pair = lab.authority.sign(OPERATOR);
    fs::write(lab.path("ca.pem"), Authority::new("operators").pem).unwrap();
    let error = lab.with(&pair).await.unwrap_err();
    let text = exequatur_platform::error_chain::with_causes(&error);
    assert!(text.contains("invalid peer certificate"), "{text}");
}

#[tokio::test]
async fn files_and_addresses_that_cannot_be_used_are_named() {
    let lab = Lab::remote().await;
    let credentials = OperatorCredentials {
        certificate: lab.path("none.pem"),
        private_key: lab.path("none.key"),
        ca: lab.path("ca.pem"),
    };
    let connect = async |address: &str| {
        let target =
            OperatorEndpoint::Tcp { address: address.to_owned(), credentials: credentials.clone() };
        AdminClient::connect(&target, Some("ops-1")).await.unwrap_err().to_string()
    };
    assert!(connect(lab.address()).await.contains("none.key` does not exist"));
    for address in ["", "localhost", "localhost:", "localhost:99999", ":1", "a b:1"] {
        let error = connect(address).await;
        assert!(error.contains("is not a host and port"), "{address}: {error}");
    }
}

#[tokio::test]
async fn connect_error_names_the_remedy() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("admin.sock");
    let connect = async || {
        AdminClient::connect(&OperatorEndpoint::Unix(path.clone()), Some("ops-1"))
            .await
            .unwrap_err()
            .to_string()
    };
    assert!(connect().await.contains("admin.sock`: start the node"));
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert!(connect().await.contains("admin.sock`: start the node"));
    assert!(UnixStream::connect(&path).await.is_err());
}

#[tokio::test]
async fn valid_new_cas_apply_from_the_next_handshake() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("clients.pem");
    let old = Authority::new("operators");
    let new = Authority::new("others");
    fs::write(&path, &old.pem).unwrap();
    let mut watch = ClientsWatch::open(path.clone(), Arc::new(Metrics::new())).await.unwrap();
    let current = watch.current();
    let recorded = |_| std::future::ready(Ok(()));
    let at = |authority: &Authority, seconds| {
        let pair = authority.sign_after(OPERATOR, |leaf| {
            leaf.not_before = rcgen::date_time_ymd(2020, 1, 1);
            leaf.not_after = rcgen::date_time_ymd(2030, 1, 1);
        });
        current.accept(&[pair.certificate.der().clone()], UnixTime::from_seconds(seconds))
    };
    let accepts = |authority: &Authority| at(authority, 1_750_000_000);
    assert!(!at(&old, 1_500_000_000) && !at(&old, 1_900_000_000), "too early, too late");
    assert!(!current.accept(&[], UnixTime::from_seconds(1_750_000_000)));
    assert!(accepts(&old) && !accepts(&new));
    assert!(!watch.reload_if_changed(recorded).await.unwrap());
    for bad in ["", "no PEM", &"x".repeat(300_000), "-----BEGIN CERTIFICATE-----\nAAAA\n"] {
        fs::write(&path, bad).unwrap();
        watch.reload_if_changed(recorded).await.unwrap_err();
        assert!(accepts(&old), "the old ones stay in use");
    }
    fs::write(&path, &new.pem).unwrap();
    let unrecorded = watch.reload_if_changed(|_| std::future::ready(Err("full".to_owned()))).await;
    assert!(matches!(unrecorded, Err(ClientsError::Unrecorded { .. })) && !accepts(&new));
    assert!(watch.reload_if_changed(recorded).await.unwrap());
    assert!(accepts(&new) && !accepts(&old));
    fs::remove_file(&path).unwrap();
    let error = watch.reload_if_changed(recorded).await.unwrap_err();
    assert!(matches!(error, ClientsError::Read { .. }), "{error}");
}
