//! `exequatur-dev service`: a service on loopback that verifies tokens as common JWT libraries do, for the
//! tutorial. It knows one issuer and one key set, and nothing of stand-ins or revocations.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use axum::{
    Json, Router,
    extract::State,
    response::{IntoResponse as _, Response},
};
use clap::Args;
use exequatur_cli::{CliError, Output};
use exequatur_platform::{net::tls::Tls, sync::lock};
use exequatur_verify::jose::{JwkSet, UnverifiedJws};
use http::{HeaderMap, StatusCode, header};
use reqwest::Client;
use serde_json::{Value, json};

use crate::{
    kit::{KitError, ServerThread, http_client},
    provider::loopback,
    signals::Signals,
    token,
};

/// The age at which the keys are fetched again: the `max-age` of a region's key set.
const KEYS_KEPT_FOR: Duration = Duration::from_secs(300);

#[derive(Debug, Args)]
#[command(after_help = "\
The service answers a request with a valid bearer token with the token's `iss`, `sub` and `kid`, and any
other request with 401. It fetches ISSUER/jwks when its keys do not verify a token, or are five minutes old.
It does not learn of revocations.

Example:
  exequatur-dev service --issuer http://127.0.0.1:8410 --audience https://api.eu.example/orders")]
pub(crate) struct Arguments {
    /// The loopback address and the port.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8401", value_parser = loopback)]
    listen: SocketAddr,
    /// The `iss` that tokens must have. It must be an `http` URL.
    #[arg(long, value_name = "URL")]
    issuer: String,
    /// The `aud` that tokens must have.
    #[arg(long)]
    audience: String,
}

struct Service {
    issuer: String,
    audience: String,
    client: Client,
    /// The last key set, and the time at which it was fetched.
    keys: Mutex<Option<(Arc<JwkSet>, Instant)>>,
}

impl Arguments {
    /// Serves until SIGINT, SIGTERM or SIGHUP.
    pub(crate) async fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let mut signals = Signals::listen()?;
        let service = Service {
            issuer: self.issuer.clone(),
            audience: self.audience.clone(),
            client: http_client(None)?,
            keys: Mutex::default(),
        };
        let router = Router::new().fallback(answer).with_state(Arc::new(service));
        let _server = ServerThread::start("service", self.listen, Tls::Plain, router)
            .map_err(KitError::Listen)?;
        let url = format!("http://{}/", self.listen);
        output.write(&json!({ "url": url }), |out| {
            writeln!(out, "The service {url} runs until you press Ctrl-C.")
        })?;
        signals.any().await;
        Ok(())
    }
}

async fn answer(State(service): State<Arc<Service>>, headers: HeaderMap) -> Response {
    match service.verify(&headers).await {
        Ok(caller) => Json(caller).into_response(),
        Err(reason) => {
            let error = json!({ "error": "invalid_token", "error_description": reason });
            let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
            (StatusCode::UNAUTHORIZED, challenge, Json(error)).into_response()
        }
    }
}

impl Service {
    async fn verify(&self, headers: &HeaderMap) -> Result<Value, String> {
        let authorization =
            headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let text = authorization.and_then(|value| value.strip_prefix("Bearer "));
        let text = text.ok_or("the request has no bearer token")?;
        let jws = UnverifiedJws::parse(text).map_err(|error| error.to_string())?;
        let check = |keys: &JwkSet| token::check(&jws, keys, &self.issuer, &self.audience);
        let known = lock(&self.keys).clone();
        let fresh = known.filter(|(_, fetched)| fetched.elapsed() < KEYS_KEPT_FOR);
        if fresh.is_none_or(|(keys, _)| check(&keys).is_err()) {
            let keys = self.fetch_keys().await?;
            check(&keys)?;
        }
        let claims = jws.payload();
        Ok(json!({ "iss": claims.get("iss"), "sub": claims.get("sub"), "kid": jws.kid() }))
    }

    async fn fetch_keys(&self) -> Result<Arc<JwkSet>, String> {
        let url = format!("{}/jwks", self.issuer);
        let fetching =
            async { self.client.get(&url).send().await?.error_for_status()?.bytes().await };
        let body = fetching.await.map_err(|error| format!("cannot fetch the keys: {error}"))?;
        let keys = JwkSet::parse(&body).map_err(|error| format!("`{url}` has no keys: {error}"))?;
        let keys = Arc::new(keys);
        *lock(&self.keys) = Some((Arc::clone(&keys), Instant::now()));
        Ok(keys)
    }
}
