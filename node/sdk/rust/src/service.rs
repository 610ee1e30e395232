//! Decides about requests to one service. Nothing here reads a clock or fetches a document.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_verify::{
    jose::{
        JwsError, Proof, ProofRequest, PublicKey, UnverifiedJws, base64url, numeric_date, sha256,
    },
    status_list::{ListId, StatusReference},
};
use http::Uri;
use lru::LruCache;
use serde_json::{Map, Value};

use crate::{
    Config,
    access::Access,
    issuer::{Issuer, Status},
    refusal::{Reason, Refusal, Scheme},
    used_proofs::{ProofUse, UsedProofs},
};

/// How far the clocks of a client, a region and a service may be apart.
pub(crate) const CLOCKS_APART: Ttl = Ttl::from_seconds(60);
/// The prefix of opaque tokens.
const OPAQUE: &str = "exq_";
/// The limit for the encoded header of a token or a proof, as in the other libraries. A region has
/// none, because providers put certificates there.
const HEADER_BYTES_MAX: usize = 2_048;
/// The default `max_staleness` in seconds for a token without `status`, which has no list whose `ttl`
/// could give one. It equals that of a list with the default `ttl`.
const UNLISTED_STALENESS_SECONDS: u64 = 150;

/// The credentials of a request, and the parts of it that a proof of possession covers.
#[derive(Clone, Copy, Default)]
pub(crate) struct PresentedCredentials<'a> {
    pub(crate) authorization: &'a str,
    pub(crate) proof: &'a str,
    pub(crate) method: &'a str,
    pub(crate) path: &'a str,
    /// In DER.
    pub(crate) certificate: Option<&'a [u8]>,
}

/// A document of the issuer that can be fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Document {
    Keys,
    List(ListId),
}

/// What a service accepts, and what it knows of its issuer.
pub(crate) struct Service {
    pub(crate) issuer: Issuer,
    audience: String,
    typ: String,
    base_url: String,
    max_staleness: Option<u64>,
    accept_unknown: bool,
    tokens: Mutex<LruCache<[u8; 32], Arc<Token>>>,
    proofs: Mutex<UsedProofs>,
}

/// A token whose signature, issuer and audience are verified.
struct Token {
    access: Access,
    kid: String,
    key: PublicKey,
    begins: UnixTime,
    check: StatusCheck,
}

/// What tells whether a token is revoked.
#[derive(Clone, Copy)]
enum StatusCheck {
    /// Its entry in a status list.
    Listed(StatusReference),
    /// Only that it was not revoked when it was issued, at this time. A stand-in publishes no lists,
    /// so its tokens have no `status`.
    Issued(UnixTime),
}

impl StatusCheck {
    /// Reads the claims of a token. Returns `None` if `status` is present but names no list of the
    /// issuer, or if neither `status` nor `iat` is there.
    fn read(claims: &Map<String, Value>, issuer: &Issuer) -> Option<Self> {
        match claims.get("status") {
            Some(status) => StatusReference::from_claim(status, &issuer.issuer).map(Self::Listed),
            None => claims.get("iat").and_then(numeric_date).map(Self::Issued),
        }
    }
}

impl Service {
    pub(crate) fn new(config: &Config, proofs_kept: usize) -> Self {
        let base_url = config.base_url.clone().or_else(|| {
            let uri = config.audience.parse::<Uri>().ok()?;
            Some(format!("{}://{}", uri.scheme_str()?, uri.authority()?))
        });
        Self {
            issuer: Issuer::new(&config.issuer),
            audience: config.audience.clone(),
            typ: config.typ.to_ascii_lowercase(),
            base_url: base_url.unwrap_or_default().trim_end_matches('/').to_owned(),
            max_staleness: config.max_staleness.map(|longest| longest.as_secs()),
            accept_unknown: config.accept_unknown,
            tokens: Mutex::new(LruCache::new(config.tokens_kept)),
            proofs: Mutex::new(UsedProofs::new(proofs_kept)),
        }
    }

    /// Returns who sends a request, and the documents that should be renewed.
    ///
    /// # Errors
    /// Returns the reason. [`Refusal::due`] is a document that could change the answer. After an
    /// attempt to fetch it, it is among `tried`.
    pub(crate) fn verify(
        &self,
        request: &PresentedCredentials<'_>,
        scopes: &[&str],
        now: UnixTime,
        tried: &[Document],
    ) -> Result<(Access, Vec<Document>), Refusal> {
        let (scheme, text) = request.authorization.split_once(' ').ok_or(Reason::Missing)?;
        let scheme = if scheme.eq_ignore_ascii_case("Bearer") {
            Scheme::Bearer
        } else if scheme.eq_ignore_ascii_case("DPoP") {
            Scheme::Dpop
        } else {
            return Err(Reason::Missing.into());
        };
        let text = text.trim();
        if text.is_empty() {
            return Err(Reason::Missing.into());
        }
        let digest = sha256(text.as_bytes());
        let verified = self.token(text, digest, now).and_then(|token| {
            let proof = self.check(&token, request, scheme, &digest, now)?;
            let has = |needed: &&str| token.access.scopes().any(|scope| scope == *needed);
            if !scopes.iter().all(has) {
                return Err(Refusal::scope(scopes));
            }
            let (access, due) = self.judge(&token, now, tried)?;
            // The proof is recorded last. A request that waits for a document is verified again,
            // and would otherwise be refused as a replay of itself.
            proof.map_or(Ok(()), |proof| lock(&self.proofs).add(proof, now))?;
            Ok((access, due))
        });
        verified.map_err(|refused| refused.with_scheme(scheme))
    }

    /// Returns a verified token. One that was seen before is not verified again.
    fn token(&self, text: &str, digest: [u8; 32], now: UnixTime) -> Result<Arc<Token>, Refusal> {
        let known = lock(&self.tokens).get(&digest).cloned();
        // A key that is no longer published ends its tokens.
        let is_current = |token: &Arc<Token>| self.issuer.publishes(&token.kid, &token.key);
        if let Some(token) = known.filter(is_current) {
            return Ok(token);
        }
        let token = Arc::new(self.read(text, now)?);
        lock(&self.tokens).put(digest, Arc::clone(&token));
        Ok(token)
    }

    /// Checks what depends neither on the request nor on the times of the token.
    fn read(&self, text: &str, now: UnixTime) -> Result<Token, Refusal> {
        if text.starts_with(OPAQUE) {
            return Err(Reason::Opaque.into());
        }
        if has_long_header(text) {
            return Err(Reason::Malformed.into());
        }
        let jws = UnverifiedJws::parse(text).map_err(|error| match error {
            JwsError::AlgorithmUnknown => Reason::Signature,
            JwsError::Critical
            | JwsError::Encoding
            | JwsError::HeaderMember
            | JwsError::HeaderMemberTooLong
            | JwsError::Json(_)
            | JwsError::Parts
            | JwsError::Signature
            | JwsError::TooLarge
            | JwsError::WhiteSpace => Reason::Malformed,
        })?;
        if jws.short_typ().as_deref() != Some(self.typ.as_str()) {
            return Err(Reason::WrongType.into());
        }
        let issuer = &self.issuer;
        if jws.issuer() != Some(issuer.issuer.as_str()) {
            return Err(Reason::Issuer.into());
        }
        let kid = jws.kid().unwrap_or_default().to_owned();
        let (key, algorithm) = issuer.key(&kid).ok_or_else(|| {
            let is_known = issuer.has_current_keys(now);
            let reason = if is_known { Reason::KeyUnknown } else { Reason::Unavailable };
            Refusal::from(reason).until(Some(Document::Keys))
        })?;
        jws.verify(&key, algorithm).map_err(|_| Reason::Signature)?;
        if !jws.payload().get("aud").is_some_and(|aud| self.is_named_in(aud)) {
            return Err(Reason::Audience.into());
        }
        let read = || {
            let payload = jws.into_payload();
            let begins = payload.get("iat").and_then(numeric_date)?;
            let not_before = match payload.get("nbf") {
                Some(time) => numeric_date(time)?,
                None => begins,
            };
            let check = StatusCheck::read(&payload, issuer)?;
            let access = Access::read(payload)?;
            let begins = begins.max(not_before);
            Some(Token { access, kid, key, begins, check })
        };
        read().ok_or_else(|| Reason::Malformed.into())
    }

    /// Returns whether `aud` is this service, or a list that contains it (RFC 7519 section 4.1.3).
    fn is_named_in(&self, audience: &Value) -> bool {
        let is_this = |audience: &Value| audience.as_str() == Some(self.audience.as_str());
        is_this(audience) || audience.as_array().is_some_and(|all| all.iter().any(is_this))
    }

    /// Checks the times of a token, and that the sender has its key. Returns the proof.
    fn check(
        &self,
        token: &Token,
        request: &PresentedCredentials<'_>,
        scheme: Scheme,
        digest: &[u8; 32],
        now: UnixTime,
    ) -> Result<Option<ProofUse>, Refusal> {
        if token.access.expires() <= now.seconds() {
            return Err(Reason::Expired.into());
        }
        if token.begins > now.plus(CLOCKS_APART) {
            return Err(Reason::NotYetValid.into());
        }
        let Some(cnf) = token.access.claim("cnf") else {
            // The scheme `DPoP` claims a binding that this token does not have.
            return if scheme == Scheme::Bearer { Ok(None) } else { Err(Reason::Binding.into()) };
        };
        match binding(cnf) {
            // RFC 9449 section 7.
            Some(("jkt", thumbprint)) => {
                // A bound token must not pass as a bearer token, or a thief would not need the key.
                if scheme == Scheme::Bearer || request.proof.is_empty() {
                    return Err(Reason::ProofMissing.into());
                }
                if has_long_header(request.proof) {
                    return Err(Refusal::proof("it is not a JWS with a public key"));
                }
                let proof = Proof::read(request.proof)?;
                if proof.key.as_str() != thumbprint {
                    return Err(Refusal::proof("`jwk`"));
                }
                if !request.path.starts_with('/') || request.path.contains('#') {
                    return Err(Refusal::proof("`htu`"));
                }
                // The origin comes from the configuration. With the `Host` header, a sender could
                // make a proof for another service fit.
                let url = &format!("{}{}", self.base_url, request.path);
                let expected =
                    ProofRequest { method: request.method, url, token: Some(digest), now };
                let (jti, issued) = proof.check(&expected, CLOCKS_APART)?;
                Ok(Some(ProofUse::new(thumbprint, jti, issued)))
            }
            // RFC 8705 section 3.
            Some(("x5t#S256", thumbprint)) if scheme == Scheme::Bearer => {
                let shown = request.certificate.map(|der| base64url(&sha256(der)));
                let is_shown = shown.as_deref() == Some(thumbprint);
                if is_shown { Ok(None) } else { Err(Reason::Certificate.into()) }
            }
            _ => Err(Reason::Binding.into()),
        }
    }

    /// Accepts or refuses a token by its revocation status.
    fn judge(
        &self,
        token: &Token,
        now: UnixTime,
        tried: &[Document],
    ) -> Result<(Access, Vec<Document>), Refusal> {
        let (status, due) = self.token_status(token.check, now)?;
        let access = match status {
            Status::Valid => token.access.clone(),
            Status::Revoked => return Err(Reason::Revoked.into()),
            Status::Unknown { since } => {
                let needed = due.iter().copied().find(|document| *document != Document::Keys);
                if !self.accept_unknown || needed.is_some_and(|list| !tried.contains(&list)) {
                    return Err(Refusal::from(Reason::Unknown).with_since(since).until(needed));
                }
                token.access.clone().with_since(since.unwrap_or_default())
            }
        };
        Ok((access, due))
    }

    /// Returns the status of a token that another library has verified, and the documents that
    /// should be renewed.
    pub(crate) fn status(
        &self,
        claims: &Map<String, Value>,
        now: UnixTime,
    ) -> Result<(Status, Vec<Document>), Refusal> {
        if claims.get("iss").and_then(Value::as_str) != Some(self.issuer.issuer.as_str()) {
            return Err(Reason::Issuer.into());
        }
        self.token_status(StatusCheck::read(claims, &self.issuer).ok_or(Reason::Malformed)?, now)
    }

    /// Checks what depends on the age of documents. The list is the first one that is due.
    fn token_status(
        &self,
        check: StatusCheck,
        now: UnixTime,
    ) -> Result<(Status, Vec<Document>), Refusal> {
        // A revocation from the feed is enough to refuse, so it is checked before any document that
        // may be unavailable.
        if matches!(check, StatusCheck::Listed(token) if self.issuer.has_reported(token)) {
            return Ok((Status::Revoked, Vec::new()));
        }
        let keys = self.issuer.has_old_keys(now).then_some(Document::Keys);
        if keys.is_some() && !self.issuer.has_current_keys(now) {
            return Err(Refusal::from(Reason::Unavailable).until(keys));
        }
        let (status, list) = match check {
            StatusCheck::Listed(token) => self.listed_status(token, now)?,
            StatusCheck::Issued(issued) => (self.unlisted_status(issued, now)?, None),
        };
        if status == Status::Revoked {
            return Ok((status, Vec::new()));
        }
        Ok((status, list.into_iter().chain(keys).collect()))
    }

    /// Returns the status of a token in its list, and the list if that should be renewed.
    fn listed_status(
        &self,
        token: StatusReference,
        now: UnixTime,
    ) -> Result<(Status, Option<Document>), Refusal> {
        let list = Some(Document::List(token.list));
        let is_gone = self.issuer.is_gone(token.list, now);
        // Clients replace a token only after 401. The list is still requested first, because the
        // region may have returned since the last 410, and its new tokens name the same list.
        let lacking = if is_gone { Reason::Stale } else { Reason::Unavailable };
        match self.issuer.status(token, self.max_staleness, now) {
            Ok((Status::Unknown { .. }, _)) if is_gone && !self.accept_unknown => {
                Err(Refusal::from(lacking).until(list))
            }
            Ok((status, is_old)) => Ok((status, list.filter(|_| is_old && !is_gone))),
            Err(Reason::Unavailable) => Err(Refusal::from(lacking).until(list)),
            Err(reason) => Err(reason.into()),
        }
    }

    /// Returns the status of a token without `status`. The feed does not report such a token, so
    /// its `as_of` says nothing here.
    fn unlisted_status(&self, issued: UnixTime, now: UnixTime) -> Result<Status, Reason> {
        // An `iat` far ahead would keep the token fresh for as long.
        if issued > now.plus(CLOCKS_APART) {
            return Err(Reason::NotYetValid);
        }
        if now.since(issued) <= self.max_staleness.unwrap_or(UNLISTED_STALENESS_SECONDS) {
            return Ok(Status::Valid);
        }
        let unknown = Status::Unknown { since: Some(issued.seconds()) };
        self.accept_unknown.then_some(unknown).ok_or(Reason::Stale)
    }
}

fn has_long_header(jws: &str) -> bool {
    jws.find('.').is_some_and(|end| end > HEADER_BYTES_MAX)
}

/// Returns name and value of the only member of `cnf`. A token with two bindings would need proof
/// of both, which is not supported.
fn binding(cnf: &Value) -> Option<(&str, &str)> {
    let members = cnf.as_object().filter(|members| members.len() == 1)?;
    let (name, value) = members.iter().next()?;
    Some((name.as_str(), value.as_str()?))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Each change is complete before the lock is released, so a panic leaves a usable value.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
