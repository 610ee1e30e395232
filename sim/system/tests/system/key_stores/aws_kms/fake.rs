//! A KMS in this process, with faults. It follows the API reference of AWS, and checks no permission.

use std::{
    collections::BTreeMap,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard},
    thread,
};

use aws_lc_rs::{
    digest::{Digest, SHA256, digest},
    encoding::{AsDer as _, PublicKeyX509Der},
    rsa::KeySize,
    signature::{
        ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _,
        RSA_PKCS1_SHA256, RSA_PSS_SHA256, RsaEncoding, RsaKeyPair,
    },
};
use exequatur_platform::sync::lock;
use exequatur_verify::jose::{base64_padded, from_base64_padded};
use serde_json::{Value, json};

pub(super) const AWS_REGION: &str = "eu-central-1";
/// The number of calls that a fault lasts if it is never mended.
pub(super) const ALWAYS: usize = usize::MAX;
/// The entries of a page. It is small, so that most listings have several pages.
const PAGE: usize = 4;

/// The answer to a call, or the code of its refusal.
type Outcome = Result<Value, &'static str>;

pub(super) struct FakeKms {
    pub(super) url: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) keys: BTreeMap<String, Key>,
    /// The id of the key for each alias.
    pub(super) aliases: BTreeMap<String, String>,
    /// The operation and the body of each call.
    pub(super) calls: Vec<(String, Value)>,
    pub(super) faults: Vec<Fault>,
    /// The number of further listings that have no alias.
    pub(super) empty_listings: usize,
    /// Members that replace those in the metadata of new keys.
    pub(super) new_keys: Vec<(&'static str, Value)>,
    pub(super) lacks_ed25519: bool,
    pub(super) hashes_digests: bool,
    /// The key, the context and the plaintext of each ciphertext.
    ciphertexts: BTreeMap<String, [Value; 3]>,
}

pub(super) struct Key {
    pub(super) metadata: Value,
    pair: Pair,
}

enum Pair {
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
    Rsa(RsaKeyPair),
    Symmetric,
}

pub(super) struct Fault {
    pub(super) operation: &'static str,
    pub(super) code: &'static str,
    pub(super) message: &'static str,
    pub(super) calls: usize,
    /// True if the operation is carried out, and only its answer is lost.
    pub(super) takes_effect: bool,
}

impl Fault {
    pub(super) const fn new(operation: &'static str, code: &'static str, calls: usize) -> Self {
        Self { operation, code, message: "a fault", calls, takes_effect: false }
    }
}

impl FakeKms {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new(State::default()));
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let state = Arc::clone(&shared);
                thread::spawn(move || serve(&stream, &state));
            }
        });
        Self { url, state }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(super) fn fail(&self, operation: &'static str, code: &'static str, calls: usize) {
        self.state().faults.push(Fault::new(operation, code, calls));
    }

    pub(super) fn mend(&self) {
        self.state().faults.clear();
    }

    /// Changes the metadata of a key, as an administrator or another server might.
    pub(super) fn set(&self, key_id: &str, member: &str, value: Value) {
        self.state().keys.get_mut(key_id).unwrap().metadata[member] = value;
    }

    pub(super) fn newest_key(&self) -> String {
        self.state().keys.keys().next_back().unwrap().clone()
    }

    /// Returns the state of each key, oldest first.
    pub(super) fn key_states(&self) -> Vec<String> {
        self.state().keys.values().map(|key| text(&key.metadata["KeyState"]).to_owned()).collect()
    }

    /// Returns the operations since the last call of this method.
    pub(super) fn take_operations(&self) -> Vec<String> {
        self.state().calls.drain(..).map(|(operation, _)| operation).collect()
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let mut headers = BTreeMap::new();
        loop {
            let mut line = String::new();
            if reader.read_line(&mut line)? == 0 {
                return Ok(());
            }
            if line == "\r\n" {
                break;
            }
            if let Some((name, value)) = line.split_once(':') {
                headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
            }
        }
        let mut body = vec![0_u8; headers["content-length"].parse().unwrap()];
        reader.read_exact(&mut body)?;
        assert_eq!(headers["content-type"], "application/x-amz-json-1.1");
        assert!(headers["authorization"].contains(&format!("/{AWS_REGION}/kms/aws4_request")));
        let operation = headers["x-amz-target"].strip_prefix("TrentService.").unwrap();
        let request: Value = serde_json::from_slice(&body).unwrap();
        let (status, answer) = lock(state).answer(operation, &request);
        let response =
            format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{answer}", answer.len());
        stream.write_all(response.as_bytes())?;
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn page(member: &str, entries: &[Value], request: &Value) -> Value {
    let start: usize = request["Marker"].as_str().map_or(0, |marker| marker.parse().unwrap());
    let listed: Vec<_> = entries.iter().skip(start).take(PAGE).collect();
    let is_truncated = start + PAGE < entries.len();
    let mut page = json!({ member: listed, "Truncated": is_truncated });
    if is_truncated {
        page["NextMarker"] = json!((start + PAGE).to_string());
    }
    page
}

impl State {
    fn answer(&mut self, operation: &str, request: &Value) -> (u16, String) {
        self.calls.push((operation.to_owned(), request.clone()));
        let fault =
            self.faults.iter_mut().find(|fault| fault.operation == operation && fault.calls > 0);
        let fault = fault.map(|fault| {
            fault.calls -= 1;
            (fault.code, fault.message, fault.takes_effect)
        });
        let (code, message) = match fault {
            Some((code, message, takes_effect)) => {
                if takes_effect {
                    self.carry_out(operation, request).unwrap();
                }
                (code, message)
            }
            None => match self.carry_out(operation, request) {
                Ok(Value::Null) => return (200, String::new()),
                Ok(answer) => return (200, answer.to_string()),
                Err(code) => (code, "refused"),
            },
        };
        let status = if code == "KMSInternalException" { 500 } else { 400 };
        (status, json!({ "__type": code, "message": message }).to_string())
    }

    fn carry_out(&mut self, operation: &str, request: &Value) -> Outcome {
        match operation {
            "CreateAlias" => {
                self.key(&request["TargetKeyId"], &["Enabled", "Disabled"])?;
                let name = text(&request["AliasName"]);
                assert!(name.bytes().all(|b| b.is_ascii_alphanumeric() || b"/_-".contains(&b)));
                if self.aliases.contains_key(name) {
                    return Err("AlreadyExistsException");
                }
                self.aliases.insert(name.to_owned(), text(&request["TargetKeyId"]).to_owned());
                Ok(Value::Null)
            }
            "CreateKey" => self.create_key(request),
            "Decrypt" => {
                self.key(&request["KeyId"], &["Enabled"])?;
                let found = self.ciphertexts.get(text(&request["CiphertextBlob"]));
                let [key, context, plaintext] = found.ok_or("InvalidCiphertextException")?;
                if *key != request["KeyId"] || *context != request["EncryptionContext"] {
                    return Err("InvalidCiphertextException");
                }
                Ok(json!({ "Plaintext": plaintext }))
            }
            "DeleteAlias" => {
                self.aliases.remove(text(&request["AliasName"])).ok_or("NotFoundException")?;
                Ok(Value::Null)
            }
            "DescribeKey" => {
                let key = self.keys.get(text(&request["KeyId"])).ok_or("NotFoundException")?;
                Ok(json!({ "KeyMetadata": key.metadata }))
            }
            "DisableKey" | "ScheduleKeyDeletion" => {
                let state = if operation == "DisableKey" { "Disabled" } else { "PendingDeletion" };
                self.key(&request["KeyId"], &["Enabled", "Disabled"])?.metadata["KeyState"] =
                    json!(state);
                Ok(Value::Null)
            }
            "Encrypt" => {
                self.key(&request["KeyId"], &["Enabled"])?;
                let blob =
                    base64_padded(digest(&SHA256, &self.ciphertexts.len().to_be_bytes()).as_ref());
                let parts =
                    ["KeyId", "EncryptionContext", "Plaintext"].map(|name| request[name].clone());
                self.ciphertexts.insert(blob.clone(), parts);
                Ok(json!({ "CiphertextBlob": blob }))
            }
            "GetPublicKey" => {
                let der: PublicKeyX509Der<'static> =
                    match &self.key(&request["KeyId"], &["Enabled"])?.pair {
                        Pair::Ecdsa(pair) => pair.public_key().as_der().unwrap(),
                        Pair::Ed25519(pair) => pair.public_key().as_der().unwrap(),
                        Pair::Rsa(pair) => pair.public_key().as_der().unwrap(),
                        Pair::Symmetric => return Err("UnsupportedOperationException"),
                    };
                Ok(json!({ "PublicKey": base64_padded(der.as_ref()) }))
            }
            "ListAliases" => {
                // AWS lists the aliases of its own services, which have no key until they are used.
                let mut entries = vec![json!({ "AliasName": "alias/aws/s3" })];
                if self.empty_listings > 0 {
                    self.empty_listings -= 1;
                } else {
                    let aliases = self.aliases.iter();
                    entries.extend(
                        aliases.map(|(name, id)| json!({ "AliasName": name, "TargetKeyId": id })),
                    );
                }
                Ok(page("Aliases", &entries, request))
            }
            "ListKeys" => {
                let entries: Vec<_> = self.keys.keys().map(|id| json!({ "KeyId": id })).collect();
                Ok(page("Keys", &entries, request))
            }
            "Sign" => self.sign(request),
            _ => Err("UnknownOperationException"),
        }
    }

    /// Returns the key with this id or ARN, if it has one of these states.
    fn key(&mut self, name: &Value, states: &[&str]) -> Result<&mut Key, &'static str> {
        let key = self.keys.get_mut(text(name).rsplit('/').next().unwrap());
        let key = key.ok_or("NotFoundException")?;
        let state = text(&key.metadata["KeyState"]).to_owned();
        if states.contains(&state.as_str()) {
            return Ok(key);
        }
        Err(if state == "Disabled" { "DisabledException" } else { "KMSInvalidStateException" })
    }

    fn create_key(&mut self, request: &Value) -> Outcome {
        let pair = match text(&request["KeySpec"]) {
            "ECC_NIST_EDWARDS25519" if !self.lacks_ed25519 => {
                Pair::Ed25519(Ed25519KeyPair::generate().unwrap())
            }
            "ECC_NIST_P256" => {
                Pair::Ecdsa(EcdsaKeyPair::generate(&ECDSA_P256_SHA256_ASN1_SIGNING).unwrap())
            }
            "RSA_2048" => Pair::Rsa(RsaKeyPair::generate(KeySize::Rsa2048).unwrap()),
            "SYMMETRIC_DEFAULT" => Pair::Symmetric,
            _ => return Err("ValidationException"),
        };
        let id = format!("00000000-0000-4000-8000-{:012x}", self.keys.len());
        let mut metadata = json!({
            "Arn": format!("arn:aws:kms:{AWS_REGION}:111122223333:key/{id}"),
            "CreationDate": 1_781_524_800.5,
            "KeyId": id,
            "KeyState": "Enabled",
        });
        for member in ["Description", "KeySpec", "KeyUsage", "MultiRegion", "Origin"] {
            metadata[member] = request[member].clone();
        }
        for (member, value) in &self.new_keys {
            metadata[*member] = value.clone();
        }
        let answer = json!({ "KeyMetadata": metadata });
        self.keys.insert(id, Key { metadata, pair });
        Ok(answer)
    }

    fn sign(&mut self, request: &Value) -> Outcome {
        let message = from_base64_padded(text(&request["Message"])).unwrap();
        if !(1..=4_096).contains(&message.len()) {
            return Err("ValidationException");
        }
        let is_raw = request["MessageType"] == "RAW";
        let hash = if is_raw || self.hashes_digests {
            digest(&SHA256, &message)
        } else {
            Digest::import_less_safe(&message, &SHA256).unwrap()
        };
        let rsa = |pair: &RsaKeyPair, padding: &'static dyn RsaEncoding| {
            let mut signature = vec![0; pair.public_modulus_len()];
            pair.sign_digest(padding, &hash, &mut signature).unwrap();
            signature
        };
        let key = self.key(&request["KeyId"], &["Enabled"])?;
        let signature = match (&key.pair, text(&request["SigningAlgorithm"])) {
            (Pair::Ecdsa(pair), "ECDSA_SHA_256") => {
                pair.sign_digest(&hash).unwrap().as_ref().to_vec()
            }
            (Pair::Ed25519(pair), "ED25519_SHA_512") if is_raw => {
                pair.sign(&message).as_ref().to_vec()
            }
            (Pair::Rsa(pair), "RSASSA_PKCS1_V1_5_SHA_256") => rsa(pair, &RSA_PKCS1_SHA256),
            (Pair::Rsa(pair), "RSASSA_PSS_SHA_256") => rsa(pair, &RSA_PSS_SHA256),
            _ => return Err("InvalidKeyUsageException"),
        };
        Ok(json!({ "Signature": base64_padded(&signature) }))
    }
}
