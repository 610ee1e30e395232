//! The rules of a [`Verifier`](crate::Verifier) without its clock, its connections and its tasks. The
//! simulator supplies these, to check the rules against real nodes.

use exequatur_core::time::UnixTime;

use crate::{
    Access, Config, Refusal,
    service::{Document, PresentedCredentials, Service},
    used_proofs::PROOFS_KEPT,
};

/// A verifier of bearer tokens that fetches each document while a request waits.
pub struct SimulatedVerifier(Service);

impl SimulatedVerifier {
    /// Creates a verifier that knows no document.
    #[must_use]
    pub fn new(config: &Config) -> Self {
        Self(Service::new(config, PROOFS_KEPT))
    }

    /// Verifies a token. `get` returns the status and the body for a path below the issuer, or `None` without
    /// an answer.
    ///
    /// # Errors
    /// Returns the reason why the request must not be served.
    pub async fn verify(
        &self,
        token: &str,
        now: impl Fn() -> UnixTime,
        get: impl AsyncFn(&str) -> Option<(u16, Vec<u8>)>,
    ) -> Result<Access, Refusal> {
        let authorization = &format!("Bearer {token}");
        let request = PresentedCredentials { authorization, ..PresentedCredentials::default() };
        let mut tried = Vec::new();
        loop {
            match self.0.verify(&request, &[], now(), &tried) {
                Ok((access, due)) => {
                    for document in due {
                        self.renew(document, now(), &get).await;
                    }
                    return Ok(access);
                }
                Err(refused) => {
                    let due = refused.due().filter(|due| !tried.contains(due)).ok_or(refused)?;
                    tried.push(due);
                    self.renew(due, now(), &get).await;
                }
            }
        }
    }

    /// Fetches a document. Returns `None`, and keeps the last version, if that fails.
    async fn renew(
        &self,
        document: Document,
        now: UnixTime,
        get: &impl AsyncFn(&str) -> Option<(u16, Vec<u8>)>,
    ) -> Option<()> {
        let issuer = &self.0.issuer;
        match document {
            Document::Keys => {
                let (200, keys) = get("/jwks").await? else { return None };
                let (200, list_keys) = get("/jwks/status-lists").await? else { return None };
                issuer.take_keys(&keys, &list_keys, now).ok()
            }
            Document::List(list) => {
                match get(issuer.list_uri(list).strip_prefix(&issuer.issuer)?).await? {
                    (200, body) => issuer
                        .take_list(list, str::from_utf8(&body).ok()?, issuer.resets(), now)
                        .ok(),
                    (410, _) => {
                        issuer.take_gone(list, now);
                        Some(())
                    }
                    _ => None,
                }
            }
        }
    }
}
