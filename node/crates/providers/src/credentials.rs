//! How the region authenticates as a client of a provider.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use form_urlencoded::{Serializer, byte_serialize};
use http::HeaderValue;
use zeroize::Zeroizing;

use super::PostForm;

/// The region's credentials at the provider (RFC 6749 section 2.3.1).
pub(super) enum Credentials {
    /// The `Authorization` header (`client_secret_basic`).
    Header(HeaderValue),
    /// Parameters of the form (`client_secret_post`).
    Form(Zeroizing<String>),
}

impl Credentials {
    pub(super) fn in_header(client_id: &str, secret: &str) -> Option<Self> {
        // Client id and secret are form-encoded before they are joined (RFC 6749 section 2.3.1).
        let encoded = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
        let joined = Zeroizing::new(format!("{}:{}", encoded(client_id), encoded(secret)));
        let basic = Zeroizing::new(format!("Basic {}", STANDARD.encode(joined.as_bytes())));
        let mut value = HeaderValue::from_str(&basic).ok()?;
        // A sensitive value does not appear in `Debug` output.
        value.set_sensitive(true);
        Some(Self::Header(value))
    }

    pub(super) fn in_form(client_id: &str, secret: &str) -> Self {
        let parameters = Serializer::new(String::new())
            .append_pair("client_id", client_id)
            .append_pair("client_secret", secret)
            .finish();
        Self::Form(Zeroizing::new(parameters))
    }

    /// Returns an authenticated request with these parameters, whose response is a document.
    pub(super) fn post<'a>(
        &self,
        parameters: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> PostForm {
        let mut body = Serializer::new(String::new()).extend_pairs(parameters).finish();
        let authorization = match self {
            Self::Header(value) => Some(value.clone()),
            Self::Form(credentials) => {
                body.push('&');
                body.push_str(credentials);
                None
            }
        };
        PostForm { authorization, body: body.into(), is_question: true }
    }
}
