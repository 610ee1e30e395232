//! Reads client credentials from a request (RFC 6749 section 2.3.1, RFC 7521 section 4.2,
//! draft-ietf-oauth-attestation-based-client-auth sections 4 and 5.1). `exequatur_exchange`
//! verifies them.

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use exequatur_core::refusal::{self, Refusal};
use exequatur_exchange::authenticate::{Attestation, ClientCredentials};
use http::{
    HeaderMap, HeaderName,
    header::{AUTHORIZATION, PROXY_AUTHORIZATION},
};
use zeroize::Zeroizing;

use super::form::{Form, decode};

/// The header with an attester's statement about one instance of a client.
pub(crate) const ATTESTATION: HeaderName = HeaderName::from_static("oauth-client-attestation");
/// The header with the instance's proof of its key.
const ATTESTATION_PROOF: HeaderName = HeaderName::from_static("oauth-client-attestation-pop");

/// The headers that can contain the secret of a gateway. The second one is for one hop only (RFC 9110
/// section 11.7.2), so many proxies drop it.
pub(crate) const OF_GATEWAY: [HeaderName; 2] =
    [HeaderName::from_static("exequatur-authorization"), PROXY_AUTHORIZATION];

/// The maximum length of an Authorization header with client id and secret, escaped and encoded.
const AUTHORIZATION_BYTES_MAX: usize = 1_024;

/// Base64 as RFC 7617 has it. Some clients leave out the padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, ANY_PADDING);
/// Base64url, which some clients send in place of it.
const BASE64URL: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, ANY_PADDING);
const ANY_PADDING: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);

/// Collects the credentials of a request.
///
/// # Errors
/// A parameter is repeated, or the Authorization header cannot be read.
pub(crate) fn collect(headers: &HeaderMap, form: &Form) -> Result<ClientCredentials, Refusal> {
    let basic = basic(headers, &AUTHORIZATION)?;
    let client_id = form.optional("client_id")?;
    let secret = form.optional("client_secret")?;
    let assertion = form.optional("client_assertion")?;
    let kind = form.optional("client_assertion_type")?;
    match (basic, secret, assertion) {
        // If the client authenticates in another way, its attestation is ignored.
        (None, None, None) => attestation(headers, client_id),
        (Some((id, secret)), None, None) => {
            // With two different ids, it is ambiguous which client the request is from.
            if client_id.is_some_and(|named| named != id) {
                return Err(authentication_failure(
                    "`client_id` is not the id in the Authorization header",
                ));
            }
            Ok(ClientCredentials::Secret { client_id: id, secret })
        }
        (None, Some(secret), None) => Ok(ClientCredentials::Secret {
            client_id: client_id
                .ok_or_else(|| {
                    authentication_failure("the body has `client_secret` without `client_id`")
                })?
                .to_owned(),
            secret: Zeroizing::new(secret.to_owned()),
        }),
        (None, None, Some(assertion)) => Ok(ClientCredentials::Assertion {
            kind: kind.unwrap_or_default().to_owned(),
            assertion: Zeroizing::new(assertion.to_owned()),
            client_id: client_id.map(str::to_owned),
            published: None,
        }),
        // A client must not use more than one authentication method (RFC 6749 section 2.3).
        _ => Ok(ClientCredentials::Several),
    }
}

/// Collects the credentials of a gateway. Every other header may be a copy of the request that the
/// gateway asks about.
///
/// # Errors
/// The request has several of the headers in [`OF_GATEWAY`], or one that cannot be read.
pub(crate) fn from_gateway_headers(headers: &HeaderMap) -> Result<ClientCredentials, Refusal> {
    let count: usize = OF_GATEWAY.iter().map(|name| headers.get_all(name).iter().count()).sum();
    if count > 1 {
        return Err(refusal::CLIENT_AUTHENTICATION_REPEATED.because(
            "the request has more than one `Exequatur-Authorization` or `Proxy-Authorization` header. \
             The gateway may have passed on that of its caller",
        ));
    }
    let [end_to_end, of_one_hop] = OF_GATEWAY;
    let basic = basic(headers, &end_to_end)?.or(basic(headers, &of_one_hop)?);
    Ok(basic.map_or(ClientCredentials::Absent, |(client_id, secret)| ClientCredentials::Secret {
        client_id,
        secret,
    }))
}

fn authentication_failure(cause: &'static str) -> Refusal {
    refusal::CLIENT_AUTHENTICATION_FAILED.because(cause)
}

/// Reads a client attestation and its proof. An attestation without a proof is useless, and the
/// proof of another protocol is not accepted.
fn attestation(headers: &HeaderMap, client_id: Option<&str>) -> Result<ClientCredentials, Refusal> {
    let sole = |name: &HeaderName| {
        let mut values = headers.get_all(name).iter();
        match (values.next(), values.next()) {
            (None, _) => Ok(None),
            (Some(value), None) => {
                let text = value.to_str();
                let text = text.map_err(|_| {
                    authentication_failure("the attestation or its proof is not a JWT")
                })?;
                Ok(Some(text.to_owned()))
            }
            (Some(_), Some(_)) => Err(Refusal::from(refusal::CLIENT_AUTHENTICATION_REPEATED)),
        }
    };
    let Some(attestation) = sole(&ATTESTATION)? else { return Ok(ClientCredentials::Absent) };
    let proof = sole(&ATTESTATION_PROOF)?;
    let proof =
        proof.ok_or_else(|| authentication_failure("the attestation came without a proof"))?;
    Ok(ClientCredentials::Attestation(Attestation {
        attestation,
        proof,
        client_id: client_id.map(str::to_owned),
        published: None,
        challenged_until: None,
    }))
}

/// Returns id and secret of a header with the scheme `Basic`. Both are form-encoded before they are
/// joined (RFC 6749 section 2.3.1).
fn basic(
    headers: &HeaderMap,
    name: &HeaderName,
) -> Result<Option<(String, Zeroizing<String>)>, Refusal> {
    let mut values = headers.get_all(name).iter();
    let value = match (values.next(), values.next()) {
        (None, _) => return Ok(None),
        (Some(value), None) => value,
        (Some(_), Some(_)) => return Err(refusal::CLIENT_AUTHENTICATION_REPEATED.into()),
    };
    let scheme = value.as_bytes().split(|byte| *byte == b' ').next().unwrap_or_default();
    if !scheme.eq_ignore_ascii_case(b"basic") {
        let text = format!("the scheme of `{name}` is not `Basic`");
        return Err(refusal::CLIENT_AUTHENTICATION_SCHEME.because(text));
    }
    let unreadable = "the header with its credentials is not `Basic` with an encoded id and secret";
    read_basic(value.as_bytes()).map(Some).ok_or_else(|| authentication_failure(unreadable))
}

fn read_basic(header: &[u8]) -> Option<(String, Zeroizing<String>)> {
    if header.len() > AUTHORIZATION_BYTES_MAX {
        return None;
    }
    let text = std::str::from_utf8(header).ok()?;
    let (_, encoded) = text.split_once(' ')?;
    let encoded = encoded.trim();
    let joined = BASE64.decode(encoded).or_else(|_| BASE64URL.decode(encoded));
    let joined = Zeroizing::new(joined.ok()?);
    // The first colon separates the two, because an id contains none (RFC 7617 section 2).
    let colon = joined.iter().position(|byte| *byte == b':')?;
    let (id, secret) = joined.split_at(colon);
    // curl and many libraries skip the form encoding. No secret has a space, so `+` is itself.
    let parts: Vec<&[u8]> = secret.strip_prefix(b":")?.split(|byte| *byte == b'+').collect();
    let secret = decode(&Zeroizing::new(parts.join(b"%2B".as_slice())))?;
    Some((decode(id)?, Zeroizing::new(secret)))
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
    use exequatur_core::refusal::RefusalId;
    use http::header::CONTENT_TYPE;

    use super::*;

    fn collected(authorization: Option<&str>, body: &str) -> Result<ClientCredentials, RefusalId> {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, "application/x-www-form-urlencoded".parse().unwrap());
        let form = Form::parse(&headers, body.as_bytes()).unwrap();
        if let Some(value) = authorization {
            headers.insert(AUTHORIZATION, value.parse().unwrap());
        }
        collect(&headers, &form).map_err(|refusal| refusal.id)
    }

    fn basic_header(joined: &str) -> String {
        format!("Basic {}", STANDARD.encode(joined))
    }

    #[test]
    fn decodes_id_and_secret_of_a_basic_header() {
        let collected = collected(Some(&basic_header("a%3Ab:s%2B%20")), "").unwrap();
        let ClientCredentials::Secret { client_id, secret } = collected else {
            panic!("{collected:?}")
        };
        assert_eq!((client_id.as_str(), secret.as_str()), ("a:b", "s+ "));
    }

    #[test]
    fn a_secret_in_base64_is_read_with_and_without_form_encoding() {
        for joined in ["a:+b/c++d=", "a:%2Bb%2Fc%2B%2Bd%3D"] {
            let collected = collected(Some(&basic_header(joined)), "").unwrap();
            let ClientCredentials::Secret { secret, .. } = collected else { panic!("{joined}") };
            assert_eq!(secret.as_str(), "+b/c++d=");
        }
    }

    #[test]
    fn base64url_basic_credentials_are_accepted() {
        for joined in ["a:b", "a:bc", "a:bcd", "ab:\u{3ff}\u{3ff}"] {
            let header = format!("Basic {}", URL_SAFE_NO_PAD.encode(joined));
            let collected = collected(Some(&header), "");
            assert!(matches!(collected, Ok(ClientCredentials::Secret { .. })), "{joined}");
        }
    }

    #[test]
    fn a_gateway_has_its_credentials_in_a_header_of_its_own() {
        let mut headers = HeaderMap::new();
        headers.insert(AUTHORIZATION, "Bearer x".parse().unwrap());
        headers.insert(ATTESTATION, "a.b.c".parse().unwrap());
        assert!(matches!(from_gateway_headers(&headers), Ok(ClientCredentials::Absent)));
        headers.insert(PROXY_AUTHORIZATION, basic_header("a:b").parse().unwrap());
        assert!(matches!(from_gateway_headers(&headers), Ok(ClientCredentials::Secret { .. })));
        headers.insert(PROXY_AUTHORIZATION, "Bearer x".parse().unwrap());
        let refusal = from_gateway_headers(&headers).unwrap_err();
        assert_eq!(refusal.id, refusal::CLIENT_AUTHENTICATION_SCHEME);
    }

    #[test]
    fn two_authentication_methods_are_refused() {
        let header = basic_header("a:b");
        for body in ["client_secret=b&client_id=a", "client_assertion=x"] {
            assert!(
                matches!(collected(Some(&header), body), Ok(ClientCredentials::Several)),
                "{body}"
            );
        }
        let both = collected(None, "client_secret=b&client_id=a&client_assertion=x");
        assert!(matches!(both, Ok(ClientCredentials::Several)));
    }

    #[test]
    fn malformed_basic_header_fails() {
        for header in ["Basic", "Basic !", "Basic YWI=", "basic  YTpi:", &basic_header("a:%zz")] {
            let result = collected(Some(header), "");
            assert_eq!(result.err(), Some(refusal::CLIENT_AUTHENTICATION_FAILED), "{header}");
        }
    }

    #[test]
    fn attestation_needs_one_header_and_a_proof() {
        let form = Form::default();
        let collected = |names: &[HeaderName]| {
            let mut headers = HeaderMap::new();
            for name in names {
                headers.append(name, "a.b.c".parse().unwrap());
            }
            collect(&headers, &form).map_err(|refusal| refusal.id)
        };
        let both = collected(&[ATTESTATION, ATTESTATION_PROOF]);
        assert!(matches!(both, Ok(ClientCredentials::Attestation(_))));
        assert!(matches!(collected(&[ATTESTATION_PROOF]), Ok(ClientCredentials::Absent)));
        let failed = collected(&[ATTESTATION]).err();
        assert_eq!(failed, Some(refusal::CLIENT_AUTHENTICATION_FAILED));
        let twice = collected(&[ATTESTATION, ATTESTATION_PROOF, ATTESTATION_PROOF]).err();
        assert_eq!(twice, Some(refusal::CLIENT_AUTHENTICATION_REPEATED));
    }

    #[test]
    fn a_client_id_that_contradicts_the_header_fails() {
        let result = collected(Some(&basic_header("a:b")), "client_id=c");
        assert_eq!(result.err(), Some(refusal::CLIENT_AUTHENTICATION_FAILED));
    }
}
