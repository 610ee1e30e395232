//! Clients that prove a certificate's key (RFC 8705): whose certificate counts, and that their tokens are bound
//! to it.

use std::{net::TcpStream, sync::Arc};

use exequatur_testkit::{
    Lab,
    certificate::{self, Authority, Pair},
    http::{Answer, HttpRequest},
    jwt::payload_of,
    lab::VERIFY,
    region::Variation,
    request::OAuthRequest,
};
use exequatur_verify::jose::{base64url, sha256};
use rcgen::{CertificateParams, KeyPair};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _};
use serde_json::{Value, json};

fn self_signed() -> Pair {
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(Vec::new()).unwrap().self_signed(&key).unwrap();
    Pair { certificate, key }
}

/// Returns what a token calls a certificate.
fn thumbprint(pair: &Pair) -> String {
    base64url(&sha256(pair.certificate.der()))
}

/// A lab with TLS, the authority of its clients, and the certificate that it knows as it is.
fn lab() -> (Lab, Authority, Pair) {
    let variation = Variation { certificates: true, ..Variation::default() };
    let mut lab = Lab::prepare(variation);
    certificate::write(lab.directory());
    let authority = Authority::new("clients");
    let pinned = self_signed();
    let put = |name: &str, text: &str| std::fs::write(lab.directory().join(name), text).unwrap();
    put("clients-ca.pem", &authority.pem);
    put("pinned.pem", &pinned.certificate.pem());
    lab.initialise();
    lab.run();
    (lab, authority, pinned)
}

/// Sends a request with a certificate, or without.
fn send(lab: &Lab, request: &HttpRequest, as_whom: Option<&Pair>) -> std::io::Result<Answer> {
    let mut roots = RootCertStore::empty();
    let authority = CertificateDer::from_pem_file(lab.directory().join("ca.pem")).unwrap();
    roots.add(authority).unwrap();
    let config = ClientConfig::builder_with_provider(exequatur_platform::net::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    let config = match as_whom {
        None => config.with_no_client_auth(),
        Some(Pair { certificate, key }) => {
            let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
            config.with_client_auth_cert(vec![certificate.der().clone()], key).unwrap()
        }
    };
    let name = ServerName::try_from("localhost").unwrap();
    let connection = ClientConnection::new(Arc::new(config), name).unwrap();
    request.send_over(StreamOwned::new(connection, TcpStream::connect(lab.certified()).unwrap()))
}

fn exchange(lab: &Lab, client: &str, subject_token: &str) -> OAuthRequest {
    lab.exchange(subject_token).anonymous().set("client_id", client)
}

/// The answer to an exchange of a fresh token.
fn asked(lab: &Lab, client: &str, as_whom: &Pair) -> Answer {
    let request = exchange(lab, client, &lab.subject_token()).http();
    send(lab, &request, Some(as_whom)).unwrap()
}

#[test]
fn certificate_authenticates_the_client_and_binds_tokens() {
    let (lab, authority, pinned) = lab();
    let named = authority.sign("spiffe://lab/named");
    for (client, identity) in [("pinned", &pinned), ("named", &named)] {
        let answer = asked(&lab, client, identity);
        assert_eq!((answer.status, answer.member("token_type")), (200, "Bearer"), "{answer:?}");
        let payload = payload_of(answer.member("access_token"));
        assert_eq!(payload["cnf"], json!({"x5t#S256": thumbprint(identity)}));
        assert_eq!(payload["client_id"], client);
    }
    for (client, identity, why) in [
        ("pinned", &named, "another certificate"),
        ("named", &pinned, "no authority signed it"),
        ("named", &authority.sign("spiffe://lab/others"), "it is for another name"),
        (
            "named",
            &Authority::new("others").sign("spiffe://lab/named"),
            "another authority signed it",
        ),
        ("gateway", &pinned, "the client has a secret"),
        ("unknown", &pinned, "there is no such client"),
    ] {
        let answer = asked(&lab, client, identity);
        assert_eq!((answer.status, answer.member("error")), (401, "invalid_client"), "{why}");
    }
    let nameless = lab.exchange(&lab.subject_token()).anonymous().http();
    assert_eq!(send(&lab, &nameless, Some(&pinned)).unwrap().status, 401);
    let bare = exchange(&lab, "pinned", &lab.subject_token()).http();
    assert!(send(&lab, &bare, None).is_err(), "without a certificate there is no connection");
}

#[test]
fn certificate_bound_global_token_needs_its_holder() {
    let (lab, authority, pinned) = lab();
    let named = authority.sign("spiffe://lab/named");
    let cnf = json!({"x5t#S256": thumbprint(&pinned)});
    let bound = || lab.person().claim("cnf", cnf.clone()).sign(&lab.keys.es);
    let theirs = exchange(&lab, "pinned", &bound()).http();
    assert_eq!(send(&lab, &theirs, Some(&pinned)).unwrap().status, 200);
    let stolen = exchange(&lab, "named", &bound()).http();
    let answer = send(&lab, &stolen, Some(&named)).unwrap();
    assert!(answer.member("error_uri").ends_with("subject_token_bound"), "{answer:?}");
}

#[test]
fn a_gateway_may_have_a_certificate_in_place_of_a_secret() {
    let (lab, _, pinned) = lab();
    for (client, status, error_id) in
        [("pinned", 401, "access_token_missing"), ("named", 500, "client_authentication_failed")]
    {
        let target = format!("{VERIFY}?resource=https://api.example/gate&client_id={client}");
        let answer = send(&lab, &HttpRequest::new("GET", &target), Some(&pinned)).unwrap();
        assert_eq!((answer.status, answer.error_id()), (status, error_id), "{answer:?}");
    }
    let nameless = HttpRequest::new("GET", &format!("{VERIFY}?resource=https://api.example/gate"));
    assert_eq!(send(&lab, &nameless, Some(&pinned)).unwrap().error_id(), "access_token_missing");
}

#[test]
fn metadata_lists_mtls_endpoint_aliases() {
    let (lab, _, pinned) = lab();
    let request = HttpRequest::new("GET", "/.well-known/oauth-authorization-server/eu");
    let metadata: Value = send(&lab, &request, Some(&pinned)).unwrap().json;
    let alias = format!("https://eu.exequatur.example:{}/eu/token", lab.certified().port());
    assert_eq!(metadata["mtls_endpoint_aliases"]["token_endpoint"], alias);
    assert_eq!(metadata["tls_client_certificate_bound_access_tokens"], true);
    let methods = metadata["token_endpoint_auth_methods_supported"].as_array().unwrap();
    for method in ["tls_client_auth", "self_signed_tls_client_auth"] {
        assert!(methods.contains(&json!(method)), "{methods:?}");
    }
}
