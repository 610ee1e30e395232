//! The floor: an exchange reduced to its cryptography. A minimal handler answers the same requests
//! with the same kind of response: form parsing, a hash for the client, one ES256
//! verification, claims, one ES256 signature. It has no audit log, no store, no residency rules, no
//! revocation, no limits and no cache.
//!
//! The floor reads requests as fast as the protocol allows, not as strictly as a region must. It
//! exists only for comparison, and must not be used for anything else.

use std::{net::SocketAddr, path::PathBuf, sync::Arc};

use aws_lc_rs::{
    constant_time::verify_slices_are_equal,
    hmac,
    rand::{SecureRandom as _, SystemRandom},
};
use axum::{
    Router,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse as _, Response},
    routing::{get, post},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use exequatur_core::{
    oauth::TYP_ACCESS_TOKEN,
    time::{Ttl, UnixTime},
};
use exequatur_dev::kit::{
    AUDIENCE, Process,
    key::{Es256Key, KeyError},
};
use exequatur_lab::{
    LabError,
    federation::{Parties, confined_command, wait_until_ready},
    network::{Namespace, Place},
};
use exequatur_platform::{
    clock::{Clock, SystemClock},
    net::loopback::free_port,
};
use exequatur_policy::client::SecretHash;
use exequatur_verify::jose::{Algorithm, JwkSet, base64url, from_base64url};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{Run, TARGET, machine::NODE_CORE, pace::Server};

const ACCESS_TOKEN_LIFETIME: Ttl = Ttl::from_seconds(300);

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Address and port to listen at.
    #[arg(long)]
    listen: SocketAddr,
    /// File with the keys and names that `exchange` wrote.
    #[arg(long)]
    settings: PathBuf,
}

/// The floor as a process on the node's core.
pub(super) struct Floor {
    place: Place,
    process: Process,
}

/// The settings of the floor: names, the keys of the provider, and the client's secret. The floor
/// creates its own signing key.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Settings {
    /// The `iss` of subject tokens.
    provider_issuer: String,
    /// The keys that verify subject tokens.
    provider_keys: Value,
    /// The client's id, and the salt and hash of its secret in base64url.
    secret_client: (String, String, String),
}

/// The handler's state.
struct Exchanger {
    settings: Settings,
    provider_keys: JwkSet,
    secret: SecretHash,
    signing_key: Es256Key,
    pairwise: hmac::Key,
    random: SystemRandom,
    clock: SystemClock,
}

impl Floor {
    /// Starts a floor that accepts the same requests as the regions of a run.
    pub(super) async fn start(run: &Run) -> Result<Self, LabError> {
        let [settings, log] =
            ["floor.json", "floor.log"].map(|name| run.directory.path().join(name));
        std::fs::write(&settings, serde_json::to_vec(&Settings::new(&run.parties))?)?;
        let this = std::env::current_exe()?;
        let place = Place::from(free_port()?);
        let mut command = confined_command(&Namespace::default(), Some(NODE_CORE), &this);
        command.args(["floor", "--listen", &place.address.to_string()]);
        let mut process = Process::start(command.arg("--settings").arg(settings), &log)?;
        wait_until_ready(&mut process, &place).await?;
        Ok(Self { place, process })
    }

    pub(super) fn server(&self) -> Server<'_> {
        Server { place: self.place.clone(), process: &self.process }
    }
}

impl Settings {
    fn new(Parties { provider, client }: &Parties) -> Self {
        let SecretHash { salt, hash } = client.hash();
        Self {
            provider_issuer: provider.issuer().to_owned(),
            provider_keys: provider.jwk_set(),
            secret_client: (client.id().to_owned(), base64url(salt), base64url(hash)),
        }
    }
}

impl Arguments {
    /// Serves requests until the process ends.
    pub(super) fn serve(&self) -> Result<(), LabError> {
        let floor = Exchanger::new(serde_json::from_slice(&std::fs::read(&self.settings)?)?)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind(self.listen).await?;
            Ok(axum::serve(listener, router(floor)).await?)
        })
    }
}

impl Exchanger {
    fn new(settings: Settings) -> Result<Self, LabError> {
        let bytes = |text: &str| from_base64url(text).unwrap_or_default();
        let (_, salt, hash) = &settings.secret_client;
        let (Ok(salt), Ok(hash)) = (bytes(salt).try_into(), bytes(hash).try_into()) else {
            return Err("the floor's settings have no valid hash of a secret".into());
        };
        let random = SystemRandom::new();
        let mut pairwise = [0; 32];
        random.fill(&mut pairwise).map_err(|_| KeyError)?;
        Ok(Self {
            provider_keys: JwkSet::parse(settings.provider_keys.to_string().as_bytes())?,
            secret: SecretHash { salt, hash },
            settings,
            signing_key: Es256Key::generate()?,
            pairwise: hmac::Key::new(hmac::HMAC_SHA256, &pairwise),
            random,
            clock: SystemClock::start(),
        })
    }

    fn exchange(&self, headers: &HeaderMap, body: &[u8]) -> Result<String, Refusal> {
        let form = Form::parse(body);
        let now = self.clock.now();
        let client = self.authenticate(headers).ok_or(Refusal)?;
        let subject: Subject = verified(&self.provider_keys, &form.subject_token)?;
        let admitted = subject.iss == self.settings.provider_issuer
            && subject.aud.iter().any(|audience| audience == AUDIENCE)
            && subject.exp > now;
        if !admitted {
            return Err(Refusal);
        }
        let token = self.token(&form, client, &subject, now)?;
        let answer = Answer {
            access_token: token,
            issued_token_type: &form.subject_token_type,
            token_type: "Bearer",
            expires_in: ACCESS_TOKEN_LIFETIME,
            scope: &form.scope,
        };
        serde_json::to_string(&answer).map_err(|_| Refusal)
    }

    fn authenticate(&self, headers: &HeaderMap) -> Option<&str> {
        let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
        let decoded = STANDARD.decode(value.strip_prefix("Basic ")?).ok()?;
        let (id, secret) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
        let (client, ..) = &self.settings.secret_client;
        let presented = SecretHash::compute(self.secret.salt, secret);
        let equal = verify_slices_are_equal(&presented.hash, &self.secret.hash).is_ok();
        (id == client && equal).then_some(client)
    }

    fn token(
        &self,
        form: &Form,
        client: &str,
        subject: &Subject,
        now: UnixTime,
    ) -> Result<String, Refusal> {
        let mut id = [0; 16];
        self.random.fill(&mut id).map_err(|_| Refusal)?;
        let email_domain = subject.email.split_once('@').map(|(_, domain)| domain);
        let pseudonym = hmac::sign(&self.pairwise, subject.sub.as_bytes());
        let claims = Claims {
            iss: TARGET.issuer,
            sub: base64url(pseudonym.as_ref()),
            aud: &form.resource,
            client_id: client,
            iat: now,
            exp: now.plus(ACCESS_TOKEN_LIFETIME).min(subject.exp),
            jti: base64url(&id),
            scope: &form.scope,
            roles: &subject.realm_access.roles,
            email_domain,
        };
        self.signing_key.sign(TYP_ACCESS_TOKEN, &claims).map_err(|_| Refusal)
    }
}

/// Any error. Details are not needed, because the benchmark sends valid requests.
#[derive(Debug)]
struct Refusal;

/// The parameters that the floor reads.
#[derive(Default)]
struct Form {
    resource: String,
    scope: String,
    subject_token: String,
    subject_token_type: String,
}

impl Form {
    fn parse(body: &[u8]) -> Self {
        let mut form = Self::default();
        for (name, value) in form_urlencoded::parse(body) {
            let field = match &*name {
                "resource" => &mut form.resource,
                "scope" => &mut form.scope,
                "subject_token" => &mut form.subject_token,
                "subject_token_type" => &mut form.subject_token_type,
                _ => continue,
            };
            *field = value.into_owned();
        }
        form
    }
}

#[derive(Serialize)]
struct Answer<'a> {
    access_token: String,
    issued_token_type: &'a str,
    token_type: &'static str,
    expires_in: Ttl,
    scope: &'a str,
}

#[derive(Serialize)]
struct Claims<'a> {
    iss: &'a str,
    sub: String,
    aud: &'a str,
    client_id: &'a str,
    iat: UnixTime,
    exp: UnixTime,
    jti: String,
    scope: &'a str,
    roles: &'a [String],
    email_domain: Option<&'a str>,
}

#[derive(Deserialize)]
struct Header {
    alg: Algorithm,
    kid: String,
}

#[derive(Deserialize)]
struct Subject {
    iss: String,
    sub: String,
    aud: Vec<String>,
    exp: UnixTime,
    email: String,
    realm_access: RealmAccess,
}

#[derive(Deserialize)]
struct RealmAccess {
    roles: Vec<String>,
}

/// Returns the payload of a token whose ES256 signature verifies under a key of the set.
fn verified<T: DeserializeOwned>(keys: &JwkSet, token: &str) -> Result<T, Refusal> {
    let parts = || {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, payload) = signed.split_once('.')?;
        let header: Header = serde_json::from_slice(&from_base64url(header)?).ok()?;
        let key = &keys.select(Some(&header.kid))?.key;
        let signature = from_base64url(signature)?;
        let holds = header.alg == Algorithm::Es256
            && key.verify(Algorithm::Es256, signed.as_bytes(), &signature);
        holds.then(|| from_base64url(payload)).flatten()
    };
    parts().and_then(|payload| serde_json::from_slice(&payload).ok()).ok_or(Refusal)
}

fn router(floor: Exchanger) -> Router {
    Router::new()
        .route("/token", post(token))
        .route("/readyz", get(|| async { "ready" }))
        .with_state(Arc::new(floor))
}

async fn token(State(floor): State<Arc<Exchanger>>, headers: HeaderMap, body: Bytes) -> Response {
    match floor.exchange(&headers, &body) {
        Ok(answer) => {
            let headers =
                [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
            (headers, answer).into_response()
        }
        Err(Refusal) => (StatusCode::BAD_REQUEST, r#"{"error":"invalid_request"}"#).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use exequatur_lab::load::{self, LoadError};
    use exequatur_verify::jose::UnverifiedJws;
    use tokio::net::TcpListener;

    use super::*;

    const HOME: &str = "eu-central";

    fn floor(parties: &Parties) -> Exchanger {
        Exchanger::new(Settings::new(parties)).unwrap()
    }

    /// Sends one request to a floor over a socket.
    async fn ask(floor: Exchanger, request: &[u8]) -> Result<Value, LoadError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let place = Place::from(listener.local_addr().unwrap());
        tokio::select! {
            _ = axum::serve(listener, router(floor)) => panic!("the floor ended"),
            body = load::ask(&place, request) => {
                body.map(|body| serde_json::from_slice(&body).unwrap())
            }
        }
    }

    /// Returns the payload of the token in a response, verified under the floor's key.
    fn payload(answer: &Value, keys: &Value) -> serde_json::Map<String, Value> {
        let jws = UnverifiedJws::parse(answer["access_token"].as_str().unwrap()).unwrap();
        let keys = JwkSet::parse(keys.to_string().as_bytes()).unwrap();
        let key = &keys.select(jws.kid()).unwrap().key;
        assert_eq!(jws.verify(key, Algorithm::Es256), Ok(()));
        jws.into_payload()
    }

    #[tokio::test]
    async fn an_exchange_gives_a_token_that_verifies() {
        let parties = Parties::new("bench").unwrap();
        let floor = floor(&parties);
        let keys = floor.signing_key.to_jwk_set();
        let token = parties.provider.mint(HOME).unwrap();
        let answer = ask(floor, &parties.client.exchange(&TARGET, &token)).await.unwrap();
        let payload = payload(&answer, &keys);
        assert_eq!(payload["iss"], TARGET.issuer);
        assert_eq!(payload["aud"], TARGET.resource);
        assert_eq!(payload["client_id"], "bench");
        assert_eq!(payload["email_domain"], "example.com");
    }

    #[tokio::test]
    async fn invalid_requests_get_no_token() {
        let parties = Parties::new("bench").unwrap();
        let stranger = Parties::new("bench").unwrap();
        let token = parties.provider.mint(HOME).unwrap();
        let expired = parties.provider.mint_for(0, HOME, UnixTime::from_seconds(1)).unwrap();
        let foreign = stranger.provider.mint(HOME).unwrap();
        for (case, request) in [
            ("expired token", parties.client.exchange(&TARGET, &expired)),
            ("token of another issuer", parties.client.exchange(&TARGET, &foreign)),
            ("no token", parties.client.exchange(&TARGET, "")),
            ("wrong secret", stranger.client.exchange(&TARGET, &token)),
        ] {
            let error = ask(floor(&parties), &request).await.unwrap_err();
            assert!(matches!(error, LoadError::Status { status: 400, .. }), "{case}: {error}");
        }
    }
}
