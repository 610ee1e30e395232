//! The content of audit records. The public part names no user, but its digests and ids make it
//! pseudonymous personal data (GDPR Article 4(5)). What names a person has a separate part, which can
//! be erased while the tree stays verifiable.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_core::{fixed::FixedBytes, region::RegionId, time::UnixTime};
use exequatur_verify::jose::KeyId;
use serde::Serialize;

use super::{Action, Heartbeat, Loss, PersonName, PersonalData, Pruning};

/// The usual size of the public part as JSON.
const RECORD_BYTES: usize = 768;

/// A record before it is sealed into the log.
#[derive(Debug)]
pub struct AuditRecord {
    record: Record,
    personal: Option<PersonalData>,
}

/// The public part.
#[derive(Debug, Serialize)]
struct Record {
    at: UnixTime,
    request_id: Option<String>,
    #[serde(flatten)]
    event: Event,
}

/// The recorded event. Its names are stable, because auditors' queries depend on them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// A token is about to be signed. Written before the signature.
    TokenAuthorized(Box<AuthorizedToken>),
    /// A recorded token could not be signed; the client did not receive it.
    SigningFailed {
        /// `jti` of the token.
        token_id: String,
        /// The signing key.
        kid: KeyId,
    },
    /// A recorded token was signed and not sent: the view of revocations had become stale
    /// meanwhile. The client did not receive it.
    TokenWithheld {
        /// `jti` of the token.
        token_id: String,
        /// The reason.
        error_id: &'static str,
    },
    /// A token had a valid signature, but no node has issued it. The key was used outside of a node.
    TokenForged {
        /// The key that has signed the token.
        kid: KeyId,
        /// The region that owns the key.
        key_region: String,
        /// The client that has presented the token, which need not be the forger. An operator has none.
        #[serde(skip_serializing_if = "Option::is_none")]
        client: Option<Arc<str>>,
        /// The endpoint that has refused the token.
        endpoint: &'static str,
    },
    /// A request of an authenticated client was refused.
    Refused {
        /// The client.
        client: Arc<str>,
        /// The endpoint: `token`, `introspect` or `revoke`.
        endpoint: &'static str,
        /// The reason.
        error_id: &'static str,
        /// The `jti` of the token that a service wanted to exchange, if it belongs to a chain.
        #[serde(skip_serializing_if = "Option::is_none")]
        parent_token_id: Option<String>,
        /// The chain of calls that this token belongs to.
        #[serde(skip_serializing_if = "Option::is_none")]
        txn: Option<String>,
    },
    /// A client authenticated with a single-use assertion, and the request caused no other record.
    ClientAuthenticated {
        /// The client.
        client: Arc<str>,
        /// The endpoint.
        endpoint: &'static str,
    },
    /// Further [`Self::ClientAuthenticated`] events. After a few separate records in ten seconds,
    /// the others share this one.
    ClientAuthenticatedCounted {
        /// The client.
        client: Arc<str>,
        /// The endpoint.
        endpoint: &'static str,
        /// The number of events without a record of their own.
        count: u64,
        /// The time of the first counted event.
        from: UnixTime,
    },
    /// Requests were refused before client authentication, above a client's rate limit, because of
    /// a token that the client may only have forwarded, or to a gateway. They share one record per
    /// client, endpoint, reason and ten seconds, so that such requests cannot cause a disk write each.
    RefusedCounted {
        /// The client, if it was authenticated.
        #[serde(skip_serializing_if = "Option::is_none")]
        client: Option<Arc<str>>,
        /// The endpoint, if the client was authenticated.
        #[serde(skip_serializing_if = "Option::is_none")]
        endpoint: Option<&'static str>,
        /// The reason; `other` if there were too many different ones.
        error_id: &'static str,
        /// The number of refusals without a record of their own.
        count: u64,
        /// The time of the first counted refusal.
        from: UnixTime,
    },
    /// A token was revoked.
    TokenRevoked {
        /// `jti` of the token.
        token_id: String,
        /// The client.
        client: Arc<str>,
        /// True if two machines accepted its single-use value in a failover of the database, false
        /// if the client revoked the token.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        reused: bool,
    },
    /// A stored login has ended. The record is saved together with the resulting revocation.
    LoginEnded {
        /// The client.
        client: Arc<str>,
        /// SHA-256 of the global token that started the login, in base64url. Records of its tokens
        /// contain the same value.
        parent_sha256: String,
        /// True if a refresh token was reused, false if the client revoked the login.
        reused: bool,
    },
    /// A global provider has logged a user out, or has disabled or enabled an account. Saved together
    /// with the resulting revocations.
    ProviderRevoked {
        /// The name of the provider.
        provider: String,
        /// `session`, `subject` for all sessions of the user, or `account`.
        kind: &'static str,
        /// The type of the security event, such as `account-disabled`, or the answer of a user API:
        /// `user-api-disabled` or `user-api-deleted`. A logout token has none.
        #[serde(skip_serializing_if = "Option::is_none")]
        signal: Option<&'static str>,
        /// The region for whose users the event was applied, if this region is its stand-in.
        #[serde(skip_serializing_if = "Option::is_none")]
        home: Option<RegionId>,
        /// The receipt that identifies the revocations in the outbox.
        receipt: String,
        /// The regions to which the provider's token is forwarded.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        to: Vec<RegionId>,
    },
    /// An operator revokes something. The record is saved together with the resulting revocations.
    /// These identify a person only by digests, which are not recorded.
    OperatorRevoked {
        /// The SAN URI of a certificate, `login:NAME`, or `unverified:NAME`.
        operator: String,
        /// The kind of the revocation target, such as `client`.
        kind: &'static str,
        /// The name of the target, unless it is personal data.
        #[serde(skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        /// The region that owns the revoked object, if this region stands in for it.
        #[serde(skip_serializing_if = "Option::is_none")]
        home: Option<RegionId>,
        /// `cutoff`, `block` or `lift`.
        mode: &'static str,
        /// The receipt that identifies the revocations in the outbox.
        receipt: String,
        /// The reason that the operator gave.
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    },
    /// An operator's action is about to take effect. The record is written first.
    OperatorActing {
        /// The SAN URI of a certificate, or `unix:<uid>`.
        operator: String,
        /// The action.
        action: Action,
        /// The node or version that the action applies to, if any.
        #[serde(skip_serializing_if = "Option::is_none")]
        target: Option<String>,
        /// The reason that the operator gave.
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    },
    /// The outcome of an operator's action.
    OperatorActed {
        /// See [`Self::OperatorActing`].
        operator: String,
        /// See [`Self::OperatorActing`].
        action: Action,
        /// See [`Self::OperatorActing`].
        #[serde(skip_serializing_if = "Option::is_none")]
        target: Option<String>,
        /// `done`, or the stable id of the error that prevented the action.
        outcome: &'static str,
    },
    /// An action of an operator was refused before it could take effect.
    OperatorRefused {
        /// See [`Self::OperatorActing`].
        operator: String,
        /// The name of the requested [`Action`], or the path of a request that only reads.
        action: &'static str,
        /// See [`Self::OperatorActing`].
        #[serde(skip_serializing_if = "Option::is_none")]
        target: Option<String>,
        /// The stable id of the cause.
        cause: &'static str,
    },
    /// The first record of a log that replaces another one, which has lost records or may have.
    /// Saved together with the revocations of what the region can no longer account for.
    LogContinued {
        /// The number of the old log, in hexadecimal digits.
        predecessor: String,
        /// What the old log lacks.
        #[serde(flatten)]
        loss: Loss,
    },
    /// The same about the log of another node of the region, which does not run.
    RecordsLost {
        /// The number of that log, in hexadecimal digits.
        of_log: String,
        /// What that log lacks.
        #[serde(flatten)]
        loss: Loss,
    },
    /// Records are about to be deleted, because their period has ended.
    RecordsPruned(Pruning),
    /// The log has not ended, and these are the logs of its region.
    Heartbeat(Heartbeat),
    /// A drill has ended.
    DrillEnded {
        /// The name of the drill.
        drill: &'static str,
        /// `over`, `stopped` by an operator, or the stable id of the obstacle that ended the drill.
        why: &'static str,
        /// The figures for the report of the drill.
        figures: serde_json::Value,
    },
    /// A running node has put a revision of the configuration in force.
    RevisionApplied {
        /// The number of the revision.
        revision: u64,
        /// SHA-256 of its signed header, in hexadecimal digits.
        revision_sha256: String,
        /// SHA-256 of the policy, in base64url, as in the records of tokens.
        policy_sha256: String,
        /// The operator who applied it, or `watch`.
        operator: String,
        /// The reason that the operator gave.
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
        /// The first tables and keys that it changes.
        changes: Vec<String>,
        /// Its guarantees, in one sentence for each claim or class.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        guarantees: Vec<String>,
    },
    /// A node applies another version of the federation document, whether or not this region had to
    /// approve it.
    DocumentApplied {
        /// The version of the document.
        document_version: u64,
        /// SHA-256 of its canonical form, in hexadecimal digits, as the ledger has it.
        document_sha256: String,
        /// The version in the region's previous record. Those in between were never in force here.
        #[serde(skip_serializing_if = "Option::is_none")]
        previous_version: Option<u64>,
        /// What has changed since that version, or without one, what the document has.
        changes: Vec<String>,
    },
    /// A new version of the region's rules was withdrawn, because it exceeded a limit of its
    /// roll-out. Operators' actions have their own records.
    RulesWithdrawn {
        /// The version.
        version: String,
        /// The exceeded limit.
        why: String,
    },
    /// A node of the region began to serve.
    NodeStarted {
        /// The product's version.
        version: &'static str,
        /// SHA-256 of the policy, in base64url.
        policy_sha256: String,
        /// The revision of the configuration, if the node has loaded the one in force.
        #[serde(skip_serializing_if = "Option::is_none")]
        revision: Option<u64>,
        /// The key that signs access tokens, if there is one.
        #[serde(skip_serializing_if = "Option::is_none")]
        kid: Option<KeyId>,
        /// All keys whose signatures others verify, by purpose, the oldest first. Only changes
        /// while no node ran have no other record.
        keys: BTreeMap<&'static str, Vec<KeyId>>,
        /// The guarantees of the configuration, in one sentence for each claim or class.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        guarantees: Vec<String>,
    },
    /// A key was created, as a replacement or an additional one.
    KeyMade {
        /// The purpose of the key.
        purpose: &'static str,
        /// The key.
        kid: KeyId,
    },
    /// A key was destroyed after everything that it had signed had expired.
    KeyDestroyed {
        /// The key.
        kid: KeyId,
    },
}

/// The recorded data of a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AuthorizedToken {
    /// `jti`
    pub token_id: String,
    /// The region of the client and the user, if this region is its stand-in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<RegionId>,
    /// The client that requested the token.
    pub client: Arc<str>,
    /// The resource that the token is for, or the issuer of the other region or server.
    pub resource: String,
    /// `opaque` or `wrapped`, if the client does not receive all claims as a JWT.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub form: Option<&'static str>,
    /// The granted scopes.
    pub scope: String,
    /// The signing key; an opaque token is not signed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kid: Option<KeyId>,
    /// SHA-256 of the signing input, in base64url; for an opaque token, of the input that would be
    /// signed.
    pub signing_input_sha256: String,
    /// SHA-256 of the subject token or border grant, in base64url; `None` for a client's own token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_sha256: Option<String>,
    /// The `jti` of the token that a service has exchanged for this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_token_id: Option<String>,
    /// The chain of calls that the token belongs to. Access tokens contain the same value (`txn`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub txn: Option<String>,
    /// SHA-256 of the actor token, in base64url.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor_sha256: Option<String>,
    /// True if a refresh token was used in place of the subject token.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refreshed: bool,
    /// The provider that issued the subject token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// The tenant of that provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// True if the subject is a service, not a person.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub service: bool,
    /// The border that the subject crosses or has crossed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub border: Option<Border>,
    /// Names of the claims that the token carries in addition to protocol claims.
    pub claims: Vec<String>,
    /// Positions of the rules that released these claims, from 0.
    pub rules: Vec<usize>,
    /// `exp`
    pub expires: UnixTime,
    /// True if the view of revocations was stale. The token contains the same value (`exq_stale`).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// SHA-256 of the policy, in base64url.
    pub policy_sha256: String,
}

/// The recorded data of a border crossing: enough to count transfers by rule, purpose and legal
/// basis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Border {
    /// The destination of the subject: a region, or a server outside the federation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// The region that the subject comes from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<RegionId>,
    /// The id that the client has at the destination. Only that client can redeem the grant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<Arc<str>>,
    /// The `[[border]]` table, if this region defines it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// The purpose.
    pub purpose: String,
    /// The code of the legal basis.
    pub legal_basis: &'static str,
}

impl Event {
    /// Returns the event that a node is about to trust a new content of a file which no revision has.
    /// `key` is the configuration key, and `thumbprints` are those of the keys in the file (RFC 7638).
    ///
    /// The node does not know who wrote the file, so the operator is `file`.
    #[must_use]
    pub fn file_loaded(key: &str, path: &str, sha256: [u8; 32], thumbprints: &[String]) -> Self {
        Self::OperatorActing {
            operator: "file".to_owned(),
            action: Action::LoadFile,
            target: Some(format!("{key} {path:?} with SHA-256 {}", FixedBytes(sha256))),
            reason: (!thumbprints.is_empty()).then(|| format!("keys: {}", thumbprints.join(", "))),
        }
    }
}

impl AuditRecord {
    /// Creates a record without a personal part.
    #[must_use]
    pub const fn new(at: UnixTime, request_id: Option<String>, event: Event) -> Self {
        Self { record: Record { at, request_id, event }, personal: None }
    }

    /// Adds the part that names a person.
    #[must_use]
    pub fn with_personal(self, personal: Option<PersonalData>) -> Self {
        Self { personal, ..self }
    }

    /// Returns the names of the persons in the record.
    #[must_use]
    pub fn persons(&self) -> Vec<PersonName> {
        self.personal.iter().flat_map(PersonalData::names).map(|(name, _)| name).collect()
    }

    /// Returns the home region of the record's person, if that is another region.
    #[must_use]
    pub fn guest_home(&self) -> Option<&RegionId> {
        Some(&self.personal.as_ref()?.guest.as_ref()?.home)
    }

    /// Returns [`PersonalData::began`], or else the time of the event.
    #[must_use]
    pub fn began(&self) -> UnixTime {
        self.personal.as_ref().and_then(|personal| personal.began).unwrap_or(self.record.at)
    }

    /// Returns the time of the event.
    #[must_use]
    pub const fn at(&self) -> UnixTime {
        self.record.at
    }

    /// Returns the public part as JSON.
    ///
    /// # Errors
    /// Never fails for the types of this module. If it does, the caller refuses the request.
    pub fn to_json(&self) -> Result<Vec<u8>, serde_json::Error> {
        let mut json = Vec::with_capacity(RECORD_BYTES);
        serde_json::to_writer(&mut json, &self.record)?;
        Ok(json)
    }

    /// Returns the part that names a person as JSON, if there is one.
    ///
    /// # Errors
    /// See [`Self::to_json`].
    pub fn personal_to_json(&self) -> Result<Option<Vec<u8>>, serde_json::Error> {
        self.personal.as_ref().map(serde_json::to_vec).transpose()
    }
}
