//! A refusal: its id, its facts for the client, and its cause for the operator.

use std::{borrow::Cow, fmt};

use super::RefusalId;

/// A refusal: the reason, and the facts that a client needs to correct its request. Refusals are
/// expected, so they are values; the caller audits them and writes the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The reason.
    pub id: RefusalId,
    /// Additional facts for the client.
    pub hint: Option<Hint>,
    /// The specific cause, for the operator.
    pub cause: Option<Box<RefusalCause>>,
}

/// Additional facts for the client. They never contain a fact about a person.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hint {
    /// The authentication that the target requires (RFC 9470 section 3).
    Authentication {
        /// The weakest accepted authentication context class.
        acr_values: Option<String>,
        /// The maximum age of the authentication, in seconds.
        max_age: Option<u32>,
    },
    /// The fault of a request, in a text without values of the request. The operators of a provider
    /// or a client see only the answer.
    Fault(String),
    /// The issuer of the subject's home region. It is a name, not an endpoint.
    HomeIssuer(String),
    /// The name of the request parameter that is missing or repeated.
    Parameter(String),
    /// The scopes that the service requires, separated by spaces.
    Scope(String),
}

/// The specific cause of a refusal, for the node's log and `exequatur config try`. Clients see it
/// only after [`Refusal::disclosed`].
///
/// The text consists of fixed words, names of members, and values of the configuration. It never
/// contains a value of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusalCause {
    text: Cow<'static, str>,
    members: Vec<String>,
    /// True if a rule could not be evaluated.
    is_error: bool,
    /// The name of the claim that a condition could not read.
    unreadable: Option<String>,
}

impl Refusal {
    /// Returns whether the request was refused because a rule could not be evaluated.
    #[must_use]
    pub fn is_error(&self) -> bool {
        self.cause.as_ref().is_some_and(|cause| cause.is_error)
    }

    /// Returns the regional name of the claim that a condition could not read, if that is the cause.
    #[must_use]
    pub fn unreadable_claim(&self) -> Option<&str> {
        self.cause.as_ref()?.unreadable.as_deref()
    }

    /// Adds a sentence to the cause, unless it is empty.
    #[must_use]
    pub fn with_remedy(mut self, remedy: &str) -> Self {
        if let Some(cause) = self.cause.as_mut().filter(|_| !remedy.is_empty()) {
            cause.text = format!("{}. {remedy}", cause.text).into();
        }
        self
    }

    /// Copies the cause into the hint for the client. Use it only after the client has proved its
    /// identity, because a cause contains values of the configuration.
    #[must_use]
    pub fn disclosed(self) -> Self {
        Self { hint: self.cause.as_ref().map(|cause| Hint::Fault(cause.to_string())), ..self }
    }

    /// Puts the name of the configured party that the refusal concerns in front of the cause.
    #[must_use]
    pub fn with_party(mut self, party: &str) -> Self {
        if let Some(cause) = &mut self.cause {
            cause.text = format!("`{party}`: {}", cause.text).into();
        }
        self
    }
}

impl From<RefusalId> for Refusal {
    fn from(id: RefusalId) -> Self {
        Self { id, hint: None, cause: None }
    }
}

impl RefusalId {
    /// Returns the refusal with a specific cause.
    #[must_use]
    pub fn because(self, cause: impl Into<RefusalCause>) -> Refusal {
        Refusal { cause: Some(Box::new(cause.into())), ..self.into() }
    }

    /// Returns the refusal of a request for which a rule could not be evaluated. `unreadable` is
    /// the name of the claim that it could not read, if that is the reason.
    #[must_use]
    pub fn because_of_error(self, error: String, unreadable: Option<String>) -> Refusal {
        self.because(RefusalCause { is_error: true, unreadable, ..RefusalCause::from(error) })
    }

    /// Returns the refusal of a request with a missing or repeated parameter.
    #[must_use]
    pub fn for_parameter(self, name: &str) -> Refusal {
        Refusal { id: self, hint: Some(Hint::Parameter(name.to_owned())), cause: None }
    }
}

impl RefusalCause {
    /// Adds the members of the token whose values led to the refusal. `alg`, `kid` and `typ` are
    /// those of the header. Any other member is a JSON Pointer into the payload. Only a command that
    /// already has the token shows the values.
    #[must_use]
    pub fn at(mut self, members: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.members.extend(members.into_iter().map(Into::into));
        self
    }

    /// Returns the text. A fixed text is not copied.
    #[must_use]
    pub fn to_text(&self) -> Cow<'static, str> {
        self.text.clone()
    }

    /// Returns the members whose values led to the refusal.
    #[must_use]
    pub fn members(&self) -> &[String] {
        &self.members
    }
}

impl From<&'static str> for RefusalCause {
    fn from(text: &'static str) -> Self {
        Self { text: text.into(), members: Vec::new(), is_error: false, unreadable: None }
    }
}

impl From<String> for RefusalCause {
    fn from(text: String) -> Self {
        Self { text: text.into(), members: Vec::new(), is_error: false, unreadable: None }
    }
}

impl fmt::Display for RefusalCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::CLIENT_AUTHENTICATION_FAILED, *};

    #[test]
    fn a_cause_names_the_party_and_the_members() {
        let cause = RefusalCause::from("`iat` is missing").at(["/iat"]);
        let refusal = CLIENT_AUTHENTICATION_FAILED.because(cause).with_party("orders");
        let cause = refusal.cause.unwrap();
        assert_eq!(cause.to_string(), "`orders`: `iat` is missing");
        assert_eq!(cause.members(), ["/iat"]);
        assert_eq!(Refusal::from(CLIENT_AUTHENTICATION_FAILED).with_party("orders").cause, None);
    }
}
