//! Token requests that prove a key, so that the token is bound to it (DPoP, RFC 9449). The client
//! authenticates with a secret, or with another key (`private_key_jwt`, RFC 7523).

use exequatur_core::{oauth::CLIENT_ASSERTION_JWT_BEARER, time::Ttl};
use exequatur_platform::entropy::draw;
use exequatur_verify::jose::base64url;
use http::StatusCode;
use serde_json::json;

use super::{
    http::{Answer, Credentials, HttpError},
    journey::{JourneyContext, JourneyError},
    propagation::ready_within,
    requests::member,
};
use crate::kit::key::Es256Key;

/// The lifetime of a client assertion.
const ASSERTION_LIFETIME: Ttl = Ttl::from_seconds(120);

/// A client that authenticates with a key.
pub(crate) struct KeyClient {
    pub(crate) id: &'static str,
    pub(crate) key: Es256Key,
}

/// The way in which a client authenticates.
#[derive(Clone, Copy)]
pub(super) enum Authentication<'a> {
    Secret(&'a Credentials),
    Key(&'a KeyClient),
}

/// A client, and the key that its tokens are bound to.
pub(super) struct Holder<'a> {
    client: Authentication<'a>,
    key: Es256Key,
}

impl<'a> Holder<'a> {
    /// Creates a key for the client's tokens.
    pub(super) fn new(client: Authentication<'a>) -> Result<Self, JourneyError> {
        Ok(Self { client, key: Es256Key::generate()? })
    }
}

impl JourneyContext<'_> {
    /// Returns a token of the region `issuer` that is bound to the holder's key.
    pub(super) async fn bound_token(
        &self,
        issuer: &str,
        holder: &Holder<'_>,
        form: &[(&str, &str)],
    ) -> Result<String, JourneyError> {
        let answer =
            self.request_bound_token(issuer, holder, form).await?.require(StatusCode::OK)?;
        Ok(member(&answer, &answer.object()?, "access_token")?)
    }

    /// Sends a token request. It is repeated if the region asks for its nonce, or answers 503.
    pub(super) async fn request_bound_token(
        &self,
        issuer: &str,
        holder: &Holder<'_>,
        form: &[(&str, &str)],
    ) -> Result<Answer, HttpError> {
        let ask = async || {
            let answer = self.post_bound(issuer, holder, form, None).await?;
            if answer.object()?.get("error").is_none_or(|error| error != "use_dpop_nonce") {
                return Ok(answer);
            }
            self.post_bound(issuer, holder, form, answer.nonce.as_deref()).await
        };
        let is_ready = |answer: &Answer| answer.status != StatusCode::SERVICE_UNAVAILABLE;
        ready_within(self.seams, ask, is_ready).await
    }

    async fn post_bound(
        &self,
        issuer: &str,
        holder: &Holder<'_>,
        form: &[(&str, &str)],
        nonce: Option<&str>,
    ) -> Result<Answer, HttpError> {
        let url = format!("{issuer}/token");
        let unsigned = || HttpError::Unsigned { url: url.clone() };
        let jti = base64url(&draw::<16>(self.seams.entropy.as_ref()).map_err(|_| unsigned())?);
        let now = self.seams.clock.now();
        let mut proof = json!({ "htm": "POST", "htu": url, "jti": jti, "iat": now });
        if let Some((members, nonce)) = proof.as_object_mut().zip(nonce) {
            members.insert("nonce".to_owned(), nonce.into());
        }
        let proof = holder.key.prove(&proof).map_err(|_| unsigned())?;
        match holder.client {
            Authentication::Secret(client) => {
                self.http.post_proving(&url, Some(client), Some(&proof), form).await
            }
            Authentication::Key(KeyClient { id, key }) => {
                let exp = now.plus(ASSERTION_LIFETIME);
                let claims = json!({
                    "iss": id, "sub": id, "aud": issuer, "jti": jti, "iat": now, "exp": exp,
                });
                let assertion =
                    key.sign("client-authentication+jwt", &claims).map_err(|_| unsigned())?;
                let mut form = form.to_vec();
                form.push(("client_assertion_type", CLIENT_ASSERTION_JWT_BEARER));
                form.push(("client_assertion", assertion.as_str()));
                self.http.post_proving(&url, None, Some(&proof), &form).await
            }
        }
    }
}
