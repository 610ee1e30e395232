//! OAuth requests: a valid one to start from, and every way to bend it.

use exequatur_core::oauth::CLIENT_ASSERTION_JWT_BEARER;
use exequatur_exchange::authenticate::ClientCredentials;

use super::{
    http::{FORM, HttpRequest, basic},
    lab::TOKEN,
    region::SECRET,
    requests::Request,
};

/// A request to an OAuth endpoint.
#[derive(Clone)]
pub struct OAuthRequest {
    http: HttpRequest,
    parameters: Vec<(String, String)>,
    /// Sent instead of the parameters.
    raw: Option<Vec<u8>>,
    content_type: Option<String>,
}

impl OAuthRequest {
    pub fn new(path: &str) -> Self {
        let http = HttpRequest::new("POST", path);
        Self { http, parameters: Vec::new(), raw: None, content_type: Some(FORM.to_owned()) }
    }

    /// Replaces every value of a parameter by one.
    pub fn set(self, name: &str, value: &str) -> Self {
        self.remove(name).add(name, value)
    }

    /// Adds a parameter, although it may be there already.
    pub fn add(mut self, name: &str, value: &str) -> Self {
        self.parameters.push((name.to_owned(), value.to_owned()));
        self
    }

    pub fn remove(mut self, name: &str) -> Self {
        self.parameters.retain(|(n, _)| n != name);
        self
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.http.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    pub fn method(mut self, method: &str) -> Self {
        method.clone_into(&mut self.http.method);
        self
    }

    pub fn target(mut self, target: &str) -> Self {
        target.clone_into(&mut self.http.target);
        self
    }

    /// Sends these bytes in place of the parameters.
    pub fn raw(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.raw = Some(body.into());
        self
    }

    /// Sends these bytes after the parameters.
    pub fn and_raw(self, more: &[u8]) -> Self {
        let mut body = self.body();
        body.extend_from_slice(more);
        self.raw(body)
    }

    pub fn content_type(mut self, value: Option<&str>) -> Self {
        self.content_type = value.map(str::to_owned);
        self
    }

    /// Authenticates by HTTP Basic (RFC 6749 section 2.3.1); ids and secrets of the lab need no
    /// escapes.
    pub fn basic(self, id: &str, secret: &str) -> Self {
        self.authorization(&basic(id, secret))
    }

    /// Sends this Authorization header and no other.
    pub fn authorization(mut self, value: &str) -> Self {
        self.http.headers.retain(|(name, _)| name != "Authorization");
        self.header("Authorization", value)
    }

    /// Takes every credential out.
    pub fn anonymous(mut self) -> Self {
        self.http.headers.retain(|(name, _)| name != "Authorization");
        let credentials =
            ["client_id", "client_secret", "client_assertion", "client_assertion_type"];
        self.parameters.retain(|(name, _)| !credentials.contains(&name.as_str()));
        self
    }

    /// Authenticates by an assertion and nothing else.
    pub fn assertion(self, assertion: &str) -> Self {
        self.anonymous()
            .set("client_assertion_type", CLIENT_ASSERTION_JWT_BEARER)
            .set("client_assertion", assertion)
    }

    /// The request as it goes out.
    pub fn http(&self) -> HttpRequest {
        let mut http = self.http.clone();
        http.body = self.body();
        match &self.content_type {
            Some(value) => http.header("Content-Type", value),
            None => http,
        }
    }

    /// Every text that a careless answer could repeat.
    pub fn inputs(&self) -> Vec<String> {
        let values = self.parameters.iter().flat_map(|(name, value)| [name, value]);
        let headers = self.http.headers.iter().map(|(_, value)| value);
        let raw = self.raw.iter().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        values.chain(headers).cloned().chain(raw).collect()
    }

    fn body(&self) -> Vec<u8> {
        if let Some(raw) = &self.raw {
            return raw.clone();
        }
        let pairs: Vec<String> =
            self.parameters.iter().map(|(n, v)| format!("{}={}", escape(n), escape(v))).collect();
        pairs.join("&").into_bytes()
    }
}

impl From<&Request> for OAuthRequest {
    fn from(request: &Request) -> Self {
        let asked = &request.parameters;
        let single = [
            ("grant_type", Some(&asked.grant_type)),
            ("subject_token", Some(&request.subject_token)),
            ("subject_token_type", Some(&asked.subject_token_type)),
            ("actor_token", request.actor_token.as_ref()),
            ("actor_token_type", asked.actor_token_type.as_ref()),
            ("requested_token_type", asked.requested_token_type.as_ref()),
            ("scope", asked.scope.as_ref()),
            ("authorization_details", asked.authorization_details.as_ref()),
        ];
        let single = single.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let several = [("resource", &asked.resource), ("audience", &asked.audience)];
        let several =
            several.into_iter().flat_map(|(name, values)| values.iter().map(move |v| (name, v)));
        let form =
            single.chain(several).fold(Self::new(TOKEN), |form, (name, v)| form.add(name, v));
        match &request.credentials {
            ClientCredentials::Absent => form,
            ClientCredentials::Several => {
                form.basic("gateway", SECRET).set("client_secret", SECRET)
            }
            ClientCredentials::Secret { client_id, secret } => {
                form.basic(&escape(client_id), &escape(secret))
            }
            ClientCredentials::Assertion { kind, assertion, client_id, .. } => {
                let form = client_id.iter().fold(form, |form, id| form.set("client_id", id));
                form.set("client_assertion_type", kind).set("client_assertion", assertion)
            }
            ClientCredentials::Attestation(_) | ClientCredentials::Certificate { .. } => {
                panic!("no request of the table has these credentials")
            }
        }
    }
}

/// Percent-encodes every byte but letters, digits and what base64url, dots and URNs need.
pub fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b':' => {
                out.push(byte.into());
            }
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}
