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
    Config, ConfigError,
    access::Access,
    in_service::InServiceAnswers,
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
/// The position of the home region among the issuers.
const HOME: usize = 0;
/// The home region's answer at `/in-service`, as a document to fetch.
const IN_SERVICE: DueDocument = DueDocument { issuer: HOME, document: Document::InService };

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

/// A document that should be fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DueDocument {
    /// The position of the issuer.
    pub(crate) issuer: usize,
    pub(crate) document: Document,
}

/// What an issuer publishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Document {
    InService,
    Keys,
    List(ListId),
}

/// What a service accepts, and what it knows of its issuers.
pub(crate) struct Service {
    pub(crate) issuers: Vec<Issuer>,
    audience: String,
    typ: String,
    base_url: String,
    max_staleness: Option<u64>,
    accept_unknown: bool,
    tokens: Mutex<LruCache<[u8; 32], Arc<Token>>>,
    proofs: Mutex<UsedProofs>,
    /// In the order of `issuers`.
    answers: Mutex<Vec<InServiceAnswers>>,
}

/// A token whose signature, issuer and audience are verified.
struct Token {
    access: Access,
    issuer: usize,
    kid: String,
    key: PublicKey,
    begins: UnixTime,
    status: StatusReference,
}

impl Service {
    pub(crate) fn new(config: &Config, proofs_kept: usize) -> Result<Self, ConfigError> {
        let mut issuers = vec![Issuer::new(&config.issuer)];
        for other in &config.stand_ins {
            let issuer = Issuer::standing_in(other);
            issuers.push(issuer.ok_or_else(|| ConfigError::StandIn { issuer: other.clone() })?);
        }
        let base_url = config.base_url.clone().or_else(|| {
            let uri = config.audience.parse::<Uri>().ok()?;
            Some(format!("{}://{}", uri.scheme_str()?, uri.authority()?))
        });
        let answers = Mutex::new(vec![InServiceAnswers::default(); issuers.len()]);
        Ok(Self {
            issuers,
            audience: config.audience.clone(),
            typ: config.typ.to_ascii_lowercase(),
            base_url: base_url.unwrap_or_default().trim_end_matches('/').to_owned(),
            max_staleness: config.max_staleness.map(|longest| longest.as_secs()),
            accept_unknown: config.accept_unknown,
            tokens: Mutex::new(LruCache::new(config.tokens_kept)),
            proofs: Mutex::new(UsedProofs::new(proofs_kept)),
            answers,
        })
    }

    /// Records whether the issuer at a position serves the home region's users.
    pub(crate) fn take_answer(&self, issuer: usize, is_in_service: bool, now: UnixTime) {
        if let Some(answers) = lock(&self.answers).get_mut(issuer) {
            answers.take_answer(is_in_service, now);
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
        tried: &[DueDocument],
    ) -> Result<(Access, Vec<DueDocument>), Refusal> {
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

    /// Turns the 503 for a token of the home region into 401 if that is out of service and a
    /// stand-in serves.
    ///
    /// Clients replace a token only after 401. The answers of `/in-service` count as of `began`,
    /// the arrival of the request, because they would be too old after its wait for a silent
    /// region.
    pub(crate) fn refer_to_stand_in(
        &self,
        refused: Refusal,
        began: UnixTime,
        now: UnixTime,
        tried: &[DueDocument],
    ) -> Refusal {
        if !refused.lacks_home() {
            return refused;
        }
        let answers = lock(&self.answers).clone();
        let Some((home, stand_ins)) = answers.split_first() else { return refused };
        let recent = |issuer: &InServiceAnswers| issuer.recent(began, now);
        if stand_ins.is_empty() || recent(home) == Some(true) {
            return refused;
        }
        let document = refused.due().filter(|due| !tried.contains(due));
        // An evacuated region still publishes, so a request that has begun to fetch from it
        // continues.
        let is_fetching = tried.iter().any(|due| due.document != Document::InService);
        if recent(home) == Some(false) && stand_ins.iter().any(|other| recent(other) == Some(true))
        {
            let referred = refused.replaced_by(Reason::StandInServes);
            return if is_fetching {
                referred.until(document)
            } else {
                referred.with_background(document.into_iter().collect())
            };
        }
        let questions = answers
            .iter()
            .enumerate()
            .filter(|(_, issuer)| recent(issuer).is_none())
            .map(|(issuer, _)| DueDocument { issuer, document: Document::InService })
            .filter(|due| !tried.contains(due));
        let was_lost =
            home.last == Some(false) && stand_ins.iter().any(|other| other.last == Some(true));
        let mut wanted: Vec<DueDocument> = if was_lost && !is_fetching {
            questions.chain(document).collect()
        } else {
            document.into_iter().chain(questions).collect()
        };
        let first = (!wanted.is_empty()).then(|| wanted.remove(0));
        refused.until(first).with_background(wanted)
    }

    /// Returns a verified token. One that was seen before is not verified again.
    fn token(&self, text: &str, digest: [u8; 32], now: UnixTime) -> Result<Arc<Token>, Refusal> {
        let known = lock(&self.tokens).get(&digest).cloned();
        // A key that is no longer published ends its tokens.
        let is_current = |token: &Arc<Token>| {
            let issuer = self.issuers.get(token.issuer);
            issuer.is_some_and(|issuer| issuer.publishes(&token.kid, &token.key))
        };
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
            | JwsError::Json(_)
            | JwsError::Parts
            | JwsError::Signature
            | JwsError::TooLarge
            | JwsError::WhiteSpace => Reason::Malformed,
        })?;
        if jws.short_typ().as_deref() != Some(self.typ.as_str()) {
            return Err(Reason::WrongType.into());
        }
        let home = jws.payload().get("exq_home").map(|home| home.as_str().unwrap_or_default());
        let mut issuers = self.issuers.iter().enumerate();
        let is_issuer = |issuer: &Issuer| {
            jws.issuer() == Some(issuer.issuer.as_str()) && home == issuer.home.as_deref()
        };
        let (position, issuer) =
            issuers.find(|(_, issuer)| is_issuer(issuer)).ok_or(Reason::Issuer)?;
        let kid = jws.kid().unwrap_or_default().to_owned();
        let (key, algorithm) = issuer.key(&kid).ok_or_else(|| {
            let is_known = issuer.has_current_keys(now);
            let reason = if is_known { Reason::KeyUnknown } else { Reason::Unavailable };
            Refusal::from(reason)
                .until(Some(DueDocument { issuer: position, document: Document::Keys }))
                .lacking_home(!is_known && position == HOME)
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
            let status = StatusReference::from_claim(payload.get("status")?, &issuer.issuer)?;
            let access = Access::read(payload)?;
            let begins = begins.max(not_before);
            Some(Token { access, issuer: position, kid, key, begins, status })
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
        tried: &[DueDocument],
    ) -> Result<(Access, Vec<DueDocument>), Refusal> {
        let (status, due) = self.token_status(token.issuer, token.begins, token.status, now)?;
        let access = match status {
            Status::Valid => token.access.clone(),
            Status::Revoked => return Err(Reason::Revoked.into()),
            Status::Unknown { since } => {
                let list = DueDocument {
                    issuer: token.issuer,
                    document: Document::List(token.status.list),
                };
                let needed = due.contains(&list).then_some(list);
                if !self.accept_unknown || needed.is_some_and(|list| !tried.contains(&list)) {
                    let refused = Refusal::from(Reason::Unknown).with_since(since).until(needed);
                    return Err(refused.lacking_home(!self.accept_unknown && token.issuer == HOME));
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
    ) -> Result<(Status, Vec<DueDocument>), Refusal> {
        let named = claims.get("iss").and_then(Value::as_str);
        let mut issuers = self.issuers.iter().enumerate();
        let issuer = issuers.find(|(_, issuer)| named == Some(issuer.issuer.as_str()));
        let (position, issuer) = issuer.ok_or(Reason::Issuer)?;
        let status = claims.get("status");
        let status = status.and_then(|status| StatusReference::from_claim(status, &issuer.issuer));
        let begins = claims.get("iat").map_or(Some(now), numeric_date).ok_or(Reason::Malformed)?;
        self.token_status(position, begins, status.ok_or(Reason::Malformed)?, now)
    }

    /// Checks what depends on the age of documents. The list is the first one that is due.
    fn token_status(
        &self,
        position: usize,
        begins: UnixTime,
        token: StatusReference,
        now: UnixTime,
    ) -> Result<(Status, Vec<DueDocument>), Refusal> {
        let due = |document| Some(DueDocument { issuer: position, document });
        let list = due(Document::List(token.list));
        let keys = due(Document::Keys);
        let lacking = |document| {
            Refusal::from(Reason::Unavailable).until(document).lacking_home(position == HOME)
        };
        let issuer = self.issuers.get(position).ok_or(Reason::Issuer)?;
        // A revocation from the feed is enough to refuse, so it is checked before any document that
        // may be unavailable.
        if issuer.has_reported(token) {
            return Ok((Status::Revoked, Vec::new()));
        }
        let keys = keys.filter(|_| issuer.has_old_keys(now));
        if keys.is_some() && !issuer.has_current_keys(now) {
            return Err(lacking(keys));
        }
        let home = if issuer.home.is_some() { self.check_stand_in(begins, now)? } else { None };
        match issuer.status(token, self.max_staleness, now) {
            Ok((Status::Revoked, _)) => Ok((Status::Revoked, Vec::new())),
            Ok((status, is_old)) => {
                Ok((status, [list.filter(|_| is_old), keys, home].into_iter().flatten().collect()))
            }
            Err(Reason::Unavailable) => Err(lacking(list)),
            Err(reason) => Err(reason.into()),
        }
    }

    /// Refuses the token of a stand-in unless the home region was found out of service.
    fn check_stand_in(
        &self,
        begins: UnixTime,
        now: UnixTime,
    ) -> Result<Option<DueDocument>, Refusal> {
        let home = lock(&self.answers).first().copied().unwrap_or_default();
        let due = home.is_old(now).then_some(IN_SERVICE);
        if home.admits(begins, now) {
            return Ok(due);
        }
        let reason = if due.is_some() { Reason::Unavailable } else { Reason::HomeServes };
        Err(Refusal::from(reason).until(due))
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
