//! Decides which client a gateway claims to be, if it asks by URL.
//!
//! Such a request may contain headers of the gateway's caller. The client selects the hosts, and the
//! name in which tokens are exchanged, so a header must never replace the client that the gateway's
//! URL or certificate names.

use std::net::IpAddr;

use exequatur_core::refusal::{self, Refusal};
use exequatur_policy::{
    client::{Client, ClientAuth, ClientId, KnownCertificate},
    region_policy::RegionPolicy,
};

use super::forwarded;
use crate::{
    authenticate::{ClientCredentials, ProvedCertificate},
    cause,
    introspection::may_ask,
};

/// What a gateway's request says about its sender.
#[derive(Debug)]
pub struct GatewayEvidence<'a> {
    /// The credentials in the gateway's header: a secret, or none.
    pub header: ClientCredentials,
    /// The parameter `client_id` of the URL.
    pub client_id: Option<&'a str>,
    /// The certificate of the connection. Its `signed_for_client` is not read.
    pub certificate: Option<ProvedCertificate>,
    /// The address from which the connection comes.
    pub address: Option<IpAddr>,
    /// The values of `X-Forwarded-Client-Cert`.
    pub forwarded: &'a [&'a [u8]],
}

/// The certificate of a gateway.
struct Presented {
    certificate: ProvedCertificate,
    /// The proxy that has described it, or `None` for that of the connection.
    proxy: Option<IpAddr>,
}

/// Returns the credentials that [`authenticate`](crate::authenticate::authenticate) must check.
/// `is_signed_for` says whether an authority of a client has signed the certificate of the
/// connection, and whether that is valid now.
///
/// # Errors
/// Returns a refusal with a cause if the request names no client, or more than one.
pub fn identify(
    policy: &RegionPolicy,
    evidence: GatewayEvidence<'_>,
    is_signed_for: impl Fn(&ClientId) -> bool,
) -> Result<ClientCredentials, Refusal> {
    let GatewayEvidence { header, client_id, certificate, address, forwarded } = evidence;
    if let (ClientCredentials::Secret { client_id: sent, .. }, Some(named)) = (&header, client_id) {
        if sent != named {
            return Err(failure("`client_id` is not the id in the header with the credentials"));
        }
        return Ok(header);
    }
    let presented = match certificate {
        Some(certificate) => Some(Presented { certificate, proxy: None }),
        None => from_proxy(policy, address, forwarded)?,
    };
    let has_header = !matches!(header, ClientCredentials::Absent);
    let Some(presented) = presented else {
        return if has_header { Ok(header) } else { Err(missing_credentials()) };
    };
    // A gateway with a secret may share its machine's certificate with a client that is no gateway.
    let is_owner = |client: &&Client| presented.has_name_of(client) && is_gateway(policy, client);
    let mut owners = policy.clients.values().filter(is_owner);
    if has_header {
        // The certificate need not be valid: its expiry must not hand the choice to the caller.
        let Some(owner) = owners.next() else { return Ok(header) };
        let text = "the request has this client's certificate, and also a header with credentials, \
                    which the gateway's caller may have sent. Let the gateway remove that header, or \
                    name the client of the secret in `client_id`";
        return Err(refusal::CLIENT_AUTHENTICATION_REPEATED
            .because(text)
            .with_party(owner.id.as_str()));
    }
    let lacks_uri = presented.proxy.is_some() && presented.certificate.names.is_empty();
    if lacks_uri && !policy.clients.values().any(|client| presented.has_name_of(client)) {
        return Err(failure(
            "`X-Forwarded-Client-Cert` has no URI, and no client has the certificate of its `Hash`. \
             Set Envoy's `set_current_client_cert_details` to `{uri: true}`, and give the gateway \
             a certificate with a URI",
        ));
    }
    // Each client lists its own proxies, so the proxy of one client cannot speak for another.
    let is_vouched = |client: &Client| match presented.proxy {
        Some(proxy) => client.certificate_forwarded_by.contains(&proxy),
        None => {
            matches!(client.auth, ClientAuth::Certificate(KnownCertificate::Itself(_)))
                || is_signed_for(&client.id)
        }
    };
    let (client_id, signed_for_client) = match client_id {
        Some(named) => {
            let is_valid = policy.clients.get(&ClientId::new(named)).is_some_and(is_vouched);
            if presented.proxy.is_some() && !is_valid {
                return Err(failure(
                    "`client_id` names no client that lists the proxy in `certificate_forwarded_by`",
                ));
            }
            (named.to_owned(), is_valid)
        }
        None => {
            let gateways = owners.filter(|client| is_vouched(client));
            (only(&gateways.collect::<Vec<_>>())?.id.as_str().to_owned(), true)
        }
    };
    let certificate = ProvedCertificate { signed_for_client, ..presented.certificate };
    Ok(ClientCredentials::Certificate { client_id, certificate })
}

/// Returns the refusal of a gateway that has sent no credentials. It has a cause, so that the log has
/// a line: the gateway's callers see only status 500.
fn missing_credentials() -> Refusal {
    refusal::CLIENT_AUTHENTICATION_MISSING.because(
        "the gateway sent no credentials and no certificate that counts. A proxy on the way may have \
         dropped `Proxy-Authorization`: send them in `Exequatur-Authorization`",
    )
}

impl Presented {
    /// Returns whether the certificate has the name or the digest that a client's `auth` requires.
    fn has_name_of(&self, client: &Client) -> bool {
        let ClientAuth::Certificate(known) = &client.auth else { return false };
        match known {
            KnownCertificate::Itself(digests) => digests.contains(&self.certificate.sha256),
            KnownCertificate::SignedFor { name, .. } => {
                self.certificate.names.iter().any(|other| name.is(other))
            }
        }
    }
}

/// Returns the certificate that a trusted proxy has described. Anyone can write the header, so that
/// of another sender is not read.
fn from_proxy(
    policy: &RegionPolicy,
    address: Option<IpAddr>,
    values: &[&[u8]],
) -> Result<Option<Presented>, Refusal> {
    let is_trusted = |address: &IpAddr| {
        policy.clients.values().any(|client| client.certificate_forwarded_by.contains(address))
    };
    // A dual-stack listener reports an IPv4 peer as an IPv4-mapped IPv6 address.
    let proxy = address.map(|address| address.to_canonical());
    let proxy = proxy.filter(|address| !values.is_empty() && is_trusted(address));
    if proxy.is_none() {
        return Ok(None);
    }
    Ok(Some(Presented { certificate: forwarded::certificate(values).map_err(failure)?, proxy }))
}

fn is_gateway(policy: &RegionPolicy, client: &Client) -> bool {
    policy.resources.values().any(|resource| may_ask(client, resource))
}

fn only<'p>(gateways: &[&'p Client]) -> Result<&'p Client, Refusal> {
    match gateways {
        [gateway] => Ok(*gateway),
        [] => Err(failure(
            "the request has only a certificate, and no client in an `introspect_as` accepts it. \
             Compare its name, authority and expiry with `auth`. If the gateway has a secret, a \
             proxy may have dropped `Proxy-Authorization`",
        )),
        several => {
            let ids = cause::format_names(several.iter().map(|client| client.id.as_str()));
            let text = format!("the certificate is that of {ids}: add `client_id` to the URL");
            Err(refusal::CLIENT_AUTHENTICATION_FAILED.because(text))
        }
    }
}

fn failure(cause: &'static str) -> Refusal {
    refusal::CLIENT_AUTHENTICATION_FAILED.because(cause)
}
