//! The operations of one mount of the Transit secrets engine. They block, and may be called on any
//! thread, also inside a runtime: the requests run on a thread of their own.

use std::{
    sync::{Arc, mpsc},
    time::Duration,
};

use exequatur_platform::clock::Clock;
use exequatur_verify::jose::{Algorithm, base64_padded, from_base64_padded, from_base64url};
use reqwest::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{runtime::Handle, sync::oneshot};
use zeroize::Zeroizing;

use super::{
    TransitConfig, TransitError,
    key::KeyInfo,
    login::Login,
    servers::{Call, Operation, Response, Servers},
};
use crate::{
    Secret32,
    remote::{Input, KeyReference},
};

/// The time in which a server must generate a key. An RSA key can take seconds.
const CREATE_MAX: Duration = Duration::from_secs(30);

/// A client for one mount.
pub(super) struct Engine {
    pub(super) mount: String,
    login: Arc<Login>,
    runtime: Handle,
    /// Ends the thread when it is dropped.
    _running: oneshot::Sender<()>,
}

/// The result of one item of a batch.
pub(super) type Signature = Result<Vec<u8>, TransitError>;

impl Engine {
    /// Starts the thread. The first request logs in.
    pub(super) fn start(
        config: &TransitConfig,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, TransitError> {
        let setup = |error: std::io::Error| TransitError::Setup(error.to_string());
        let login = Arc::new(Login::new(Servers::new(config)?, config.auth.clone(), clock));
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(setup)?;
        let (handle, renewer) = (runtime.handle().clone(), Arc::clone(&login));
        handle.spawn(async move { renewer.keep_valid().await });
        let (running, dropped) = oneshot::channel();
        std::thread::Builder::new()
            .name("vault".to_owned())
            .spawn(move || runtime.block_on(dropped))
            .map_err(setup)?;
        Ok(Self { mount: config.mount.clone(), login, runtime: handle, _running: running })
    }

    /// See [`Login::examine`].
    pub(super) fn examine_token(&self) -> Result<Duration, TransitError> {
        let login = Arc::clone(&self.login);
        self.wait(async move { login.examine().await })
    }

    /// Returns the names of all keys, in order.
    pub(super) fn list(&self) -> Result<Vec<String>, TransitError> {
        #[derive(Deserialize)]
        struct Data {
            keys: Vec<String>,
        }
        let response = self.send(Operation::List.at("keys/"))?;
        if response.is_absent() {
            return Ok(Vec::new());
        }
        if response.status == StatusCode::NOT_FOUND {
            return Err(TransitError::NoMount { mount: self.mount.clone() });
        }
        let Data { mut keys } = response.data()?;
        keys.sort();
        Ok(keys)
    }

    pub(super) fn read(&self, name: &str) -> Result<Option<KeyInfo>, TransitError> {
        let response = self.send(Operation::Read.at(format!("keys/{name}")))?;
        if response.is_absent() { Ok(None) } else { response.data().map(Some) }
    }

    /// Creates a key. Vault also reports success if the name exists, even with another type.
    pub(super) fn create(&self, name: &str, key_type: &str) -> Result<(), TransitError> {
        let call = Operation::Update(json!({ "type": key_type })).at(format!("keys/{name}"));
        self.send(Call { deadline: Some(CREATE_MAX), ..call })?.check()
    }

    pub(super) fn delete(&self, name: &str) -> Result<(), TransitError> {
        let allow = Operation::Update(json!({ "deletion_allowed": true }));
        let calls =
            [allow.at(format!("keys/{name}/config")), Operation::Delete.at(format!("keys/{name}"))];
        match calls.into_iter().try_for_each(|call| self.send(call)?.check()) {
            // Another node has deleted the key at the same time.
            Err(TransitError::Failed { .. }) if self.read(name)?.is_none() => Ok(()),
            outcome => outcome,
        }
    }

    /// Signs with one request, and returns a result for each input in its order. A batch has the
    /// status 200 even if no item was signed.
    pub(super) fn sign(
        &self,
        key: &KeyReference,
        inputs: &[&Input],
    ) -> Result<Vec<Signature>, TransitError> {
        #[derive(Deserialize)]
        struct Data {
            batch_results: Vec<Item>,
        }
        #[derive(Deserialize)]
        struct Item {
            signature: Option<String>,
            error: Option<String>,
        }
        let call =
            Operation::Update(batch(key.algorithm, inputs)).at(format!("sign/{}", key.label));
        let response = self.send(call)?;
        let Data { batch_results } = response.data()?;
        if batch_results.len() != inputs.len() {
            return Err(response.malformed());
        }
        let signature = |item: Item| match item.error.filter(|said| !said.is_empty()) {
            Some(said) => Err(response.failure(&said)),
            None => item
                .signature
                .and_then(|text| from_base64url(text.strip_prefix("vault:v1:")?))
                .ok_or_else(|| response.malformed()),
        };
        Ok(batch_results.into_iter().map(signature).collect())
    }

    pub(super) fn encrypt(&self, name: &str, secret: &Secret32) -> Result<String, TransitError> {
        #[derive(Deserialize)]
        struct Data {
            ciphertext: String,
        }
        let encrypt = Operation::Update(json!({ "plaintext": base64_padded(secret.expose()) }));
        self.send(encrypt.at(format!("encrypt/{name}")))?
            .data()
            .map(|Data { ciphertext }| ciphertext)
    }

    /// Returns `None` if the key does not decrypt the ciphertext.
    pub(super) fn decrypt(
        &self,
        name: &str,
        ciphertext: &str,
    ) -> Result<Option<Secret32>, TransitError> {
        #[derive(Deserialize)]
        struct Data {
            plaintext: String,
        }
        let decrypt = Operation::Update(json!({ "ciphertext": ciphertext }));
        let response = self.send(decrypt.at(format!("decrypt/{name}")))?;
        if response.status == StatusCode::BAD_REQUEST {
            return Ok(None);
        }
        let plaintext = Zeroizing::new(response.data::<Data>()?.plaintext);
        Ok(from_base64_padded(&plaintext)
            .and_then(|bytes| Secret32::from_slice(&Zeroizing::new(bytes))))
    }

    /// Sends a request whose path is relative to the mount.
    fn send(&self, call: Call) -> Result<Response, TransitError> {
        let call = Call { path: format!("{}/{}", self.mount, call.path), ..call };
        let login = Arc::clone(&self.login);
        self.wait(async move { login.send(&call).await })
    }

    fn wait<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, TransitError>> + Send + 'static,
    ) -> Result<T, TransitError> {
        let (done, outcome) = mpsc::sync_channel(1);
        self.runtime.spawn(async move { done.send(work.await).is_ok() });
        outcome.recv().unwrap_or_else(|_| Err(TransitError::Setup("its task has ended".to_owned())))
    }
}

/// Returns the body of a request for signatures in the JOSE format.
fn batch(algorithm: Algorithm, inputs: &[&Input]) -> Value {
    let items = inputs.iter().map(|input| match input {
        Input::Digest(digest) => json!({ "input": base64_padded(digest) }),
        Input::Message(message) => json!({ "input": base64_padded(message) }),
    });
    json!({
        "batch_input": items.collect::<Value>(),
        // A version that an administrator adds is not published.
        "key_version": 1,
        "prehashed": algorithm != Algorithm::EdDsa,
        "marshaling_algorithm": "jws",
        // Only RSA keys use these two. The default length of the salt is invalid in JOSE (RFC 7518
        // section 3.5).
        "signature_algorithm": if algorithm == Algorithm::Rs256 { "pkcs1v15" } else { "pss" },
        "salt_length": "hash",
    })
}
