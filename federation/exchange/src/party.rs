//! The names of the parties in a token: pseudonyms for users, plain names for services and clients.

use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
use exequatur_ledger::trailer::{SessionDigest, SubjectDigest};
use exequatur_policy::{
    client::ClientId,
    region_policy::Resource,
    subject::{PairwiseKey, Subject, SubjectForm},
};
use exequatur_verify::jose::{base64url, sha256};
use serde_json::{Value, json};

use crate::{
    seal::DigestKey,
    verified::{AdmittedToken, Party, SUBJECT_BYTES_MAX},
};

/// The key and the sector from which pseudonyms are derived, and the form of all names.
#[derive(Clone, Copy)]
pub(crate) struct Pseudonyms<'a> {
    pairwise: &'a PairwiseKey,
    sector: &'a str,
    form: SubjectForm,
}

impl<'a> Pseudonyms<'a> {
    /// Returns the names in tokens for a resource of this region.
    pub(crate) fn for_resource(resource: &'a Resource, pairwise: &'a PairwiseKey) -> Self {
        Self { pairwise, sector: &resource.sector, form: resource.subject }
    }

    /// Returns the names in tokens for another region or server.
    pub(crate) const fn for_destination(sector: &'a str, pairwise: &'a PairwiseKey) -> Self {
        Self { pairwise, sector, form: SubjectForm::Base64url }
    }

    /// Returns a person's pseudonym, or the name of a service.
    pub(crate) fn party(&self, admitted: &AdmittedToken<'_>) -> String {
        match &admitted.party {
            Party::Person(_) => self.person(&token_subject(admitted)),
            Party::Service(id) => {
                let provider = &admitted.provider.name;
                let subject = token_subject(admitted);
                self.name(service_subject(provider, subject.tenant, id))
            }
        }
    }

    /// Returns the name of a party that the region has stored.
    pub(crate) fn known(&self, party: &KnownParty) -> String {
        match party {
            KnownParty::Client(client) => self.client(client),
            KnownParty::Person { issuer, tenant, value } => {
                self.person(&Subject { issuer, tenant: tenant.as_deref(), value })
            }
            KnownParty::Service { provider, tenant, value, .. } => {
                self.name(service_subject(provider, tenant.as_deref(), value))
            }
        }
    }

    /// Returns a person's pseudonym.
    pub(crate) fn person(&self, subject: &Subject<'_>) -> String {
        match self.form {
            SubjectForm::Base64url | SubjectForm::Provider => {
                self.pairwise.subject(self.sector, subject)
            }
            SubjectForm::Lowercase => self.pairwise.lowercase_subject(self.sector, subject),
        }
    }

    /// Returns the name of a client. It never equals a person's pseudonym, which is base64url or
    /// hexadecimal, or the name of a service, because client ids contain no colon.
    pub(crate) fn client(&self, client: &ClientId) -> String {
        self.name(format!("client:{client}"))
    }

    /// Returns the name of a service or client in the resource's form. A name that the lower-case
    /// form cannot contain is replaced by its digest, so that two names are never equal.
    fn name(&self, name: String) -> String {
        match self.form {
            SubjectForm::Base64url | SubjectForm::Provider => name,
            SubjectForm::Lowercase => {
                match name.strip_prefix("client:").filter(|id| is_plain(id)) {
                    Some(id) => format!("client-{id}"),
                    None => format!("client.{}", FixedBytes(sha256(name.as_bytes()))),
                }
            }
        }
    }
}

fn is_plain(id: &str) -> bool {
    id.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-._".contains(&b))
}

/// Returns the input of pseudonyms and digests: the person, or the service by its client id.
pub(crate) fn token_subject<'s>(subject: &'s AdmittedToken<'_>) -> Subject<'s> {
    Subject {
        issuer: &subject.provider.issuer,
        tenant: subject.provider.tenant.as_deref(),
        value: subject.party.value(),
    }
}

/// The subject of a token and its login, as revocations identify them.
#[derive(Clone, Copy)]
pub(crate) struct Identity<'a> {
    pub(crate) subject: Subject<'a>,
    /// True if the subject is a service, not a person.
    pub(crate) is_service: bool,
    /// The login session at the provider, if it names one.
    pub(crate) session: Option<&'a str>,
}

impl<'a> Identity<'a> {
    pub(crate) fn from_token(admitted: &'a AdmittedToken<'_>) -> Self {
        Self {
            subject: token_subject(admitted),
            is_service: matches!(admitted.party, Party::Service(_)),
            session: admitted.session(),
        }
    }
}

/// A party as the region stores it, from which the names for all services follow. It is personal
/// data.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum KnownParty {
    /// A client of this region.
    Client(ClientId),
    /// A person, by the id at a provider, or by the `sub` of a border grant of another region.
    Person { issuer: String, tenant: Option<String>, value: String },
    /// A service, by its client id at a provider. `provider` is the name of the provider.
    Service { provider: String, issuer: String, tenant: Option<String>, value: String },
}

impl KnownParty {
    /// Returns the subject of a global token.
    pub(crate) fn from_token(admitted: &AdmittedToken<'_>) -> Self {
        let Subject { issuer, tenant, value } = token_subject(admitted);
        let issuer = issuer.to_owned();
        let tenant = tenant.map(str::to_owned);
        let value = value.to_owned();
        match admitted.party {
            Party::Person(_) => Self::Person { issuer, tenant, value },
            Party::Service(_) => {
                Self::Service { provider: admitted.provider.name.clone(), issuer, tenant, value }
            }
        }
    }

    /// Returns the issuer that names the party, and the tenant and the value there. A client of the
    /// region has none.
    pub(crate) fn subject(&self) -> Option<Subject<'_>> {
        match self {
            Self::Client(_) => None,
            Self::Person { issuer, tenant, value }
            | Self::Service { issuer, tenant, value, .. } => {
                Some(Subject { issuer, tenant: tenant.as_deref(), value })
            }
        }
    }

    /// Returns the party with its login session, as revocations identify them. A client of the
    /// region has no login.
    pub(crate) fn identity<'a>(&'a self, session: Option<&'a str>) -> Option<Identity<'a>> {
        let is_service = matches!(self, Self::Service { .. });
        Some(Identity { subject: self.subject()?, is_service, session })
    }

    /// Returns the data to store.
    pub(crate) fn to_stored(&self) -> Value {
        match self {
            Self::Client(client) => json!({ "client": client }),
            Self::Person { issuer, tenant, value } => {
                json!({ "issuer": issuer, "tenant": tenant, "value": value })
            }
            Self::Service { provider, issuer, tenant, value } => {
                json!({ "provider": provider, "issuer": issuer, "tenant": tenant, "value": value })
            }
        }
    }

    /// Reads stored data; `None` if it does not describe a party.
    pub(crate) fn from_stored(stored: &Value) -> Option<Self> {
        let text = |name: &str| stored.get(name).and_then(Value::as_str).map(str::to_owned);
        if let Some(client) = text("client") {
            return Some(Self::Client(ClientId::new(&client)));
        }
        let issuer = text("issuer")?;
        let tenant = text("tenant");
        let value = text("value")?;
        Some(match text("provider") {
            Some(provider) => Self::Service { provider, issuer, tenant, value },
            None => Self::Person { issuer, tenant, value },
        })
    }
}

/// Returns the name that a service of a provider has in tokens. Names of providers and tenants
/// contain no colon, so the names of two services are never equal.
///
/// A name that is too long for `sub` is replaced by its digest. A SPIFFE id may have 2,048 bytes,
/// which is more than a whole token.
fn service_subject(provider: &str, tenant: Option<&str>, id: &str) -> String {
    let name = match tenant {
        Some(tenant) => format!("client:{provider}:{tenant}:{id}"),
        None => format!("client:{provider}:{id}"),
    };
    if name.len() <= SUBJECT_BYTES_MAX {
        return name;
    }
    format!("client-sha256:{}", base64url(&sha256(name.as_bytes())))
}

/// Returns the digests of a token's subject and login session for one reader.
pub(crate) fn digests(
    key: &DigestKey,
    reader: RegionNumber,
    identity: &Identity<'_>,
) -> (SubjectDigest, Option<SessionDigest>) {
    let Identity { subject, is_service, session } = *identity;
    // A service has its own digest, so revoking a person of the same name does not affect it.
    if is_service {
        let session = session.map(|value| key.session(reader, &Subject { value, ..subject }));
        return (key.service(reader, &subject), session);
    }
    let session = match session {
        Some(value) => key.session(reader, &Subject { value, ..subject }),
        // A logout that names the person revokes this digest.
        None => key.unnamed_session(reader, &subject),
    };
    (key.subject(reader, &subject), Some(session))
}
