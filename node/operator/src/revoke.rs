//! Parses the revocation requests of operators, and defines the trait that carries them out.
//!
//! Revocations do not wait for other operator actions, such as a change of voters. Personal values
//! in a request are never printed, logged or stored.

use std::{future::Future, pin::Pin, time::Duration};

use exequatur_cluster::consensus::control::ControlError;
use exequatur_core::{fixed::FixedBytes, time::Ttl};
use exequatur_exchange::revocation::{OrderError, RevocationMode, RevocationTarget, RevokedParty};
use exequatur_issuance::{audit::RecordError, stored_tokens::StoredTokenError};
use exequatur_ledger::Objection;
use exequatur_platform::entropy::EntropyError;
use exequatur_policy::operator::Operator;
use exequatur_verify::status_list::ListId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize as _;

use super::{
    OperatorRequestId,
    error::{AdminError, Cause},
    wire::{self, revoke_request::Target},
};

/// A revocation that an operator requests. It has no `Debug`, because a value may be personal data.
#[derive(Clone, Copy)]
pub struct RequestedRevocation<'a> {
    /// The object to revoke.
    pub target: RevocationTarget<'a>,
    /// The kind of revocation.
    pub measure: RevocationMode,
    /// The name of the object's home region, if that is not the region that receives the request.
    pub home: Option<&'a str>,
    /// The operator's reason for revoking a region or key. It is stored only in the region's audit
    /// log.
    pub reason: Option<&'a str>,
}

/// A revocation that is in force in the region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevocationReceipt {
    /// The id that identifies the revocation in the region. It is empty for the revocation of a
    /// region.
    pub receipt: String,
    /// True if the revocation is committed to the ledger.
    pub agreed: bool,
    /// True if a person or service that logged in before the cut-off may get tokens again.
    pub may_return: bool,
    /// The effect on tokens, or `None` for a region, a key, a transfer rule and the end of a block.
    pub effect: Option<RevocationEffect>,
}

/// The effect of a revocation on the tokens that the requested region has issued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevocationEffect {
    /// The region that the client, list, token, session or subject belongs to.
    pub region: String,
    /// The number of tokens and border grants that were valid until the revocation, or `None` if
    /// the database did not answer in time.
    pub ended: Option<u64>,
    /// True if the region knows the revoked object, from its configuration or from a recently
    /// issued token.
    pub known: bool,
    /// True if this region may be the home region of the session or subject.
    pub is_home: bool,
    /// Other regions that may be the home region of the session or subject.
    pub elsewhere: Vec<String>,
}

/// An error that prevented a revocation.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum RevokeError {
    #[error(transparent)]
    Order(#[from] OrderError),
    #[error("nothing was done: {0}")]
    Committed(#[from] StoredTokenError),
    #[error(
        "the region has no such block. To lift a block of another region, run the \
         command there with the same value. The block of a user has --origin operator or provider"
    )]
    NotBlocked,
    #[error("this region does not stand in for that region: see `[[stand_in]]` in the region file")]
    NoStandIn,
    #[error("the ledger rejected the command: {0}")]
    Refused(Objection),
    #[error("nothing was done, because the audit log cannot record the action: {0}")]
    Record(#[from] RecordError),
    #[error(
        "neither the region's database nor the federation has confirmed the revocation. It is in \
         force on this node, which sends and records it later, but it is lost if the node stops \
         before: repeat the command until it succeeds"
    )]
    Unsaved,
    #[error("nothing was done, because the audit record cannot be encoded")]
    Json(#[from] serde_json::Error),
    /// There is no id for the revocation.
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    #[error(transparent)]
    Control(#[from] ControlError),
}

/// The pending result of [`Revoker::revoke`].
pub type RevokeFuture<'a> =
    Pin<Box<dyn Future<Output = Result<RevocationReceipt, RevokeError>> + Send + 'a>>;

/// Carries out revocations. Each one is recorded, made durable and proposed to the ledger.
pub trait Revoker: Send + Sync {
    /// Revokes an object on behalf of `operator`.
    fn revoke<'a>(
        &'a self,
        operator: &'a Operator,
        id: OperatorRequestId,
        revocation: &'a RequestedRevocation<'a>,
    ) -> RevokeFuture<'a>;
}

/// The maximum length of a reason in characters: one line of a report.
const REASON_CHARS_MAX: usize = 200;

/// Parses a revocation request.
pub(super) fn read(
    message: &wire::RevokeRequest,
) -> Result<(OperatorRequestId, RequestedRevocation<'_>), AdminError> {
    let malformed = |why: &str| AdminError::new(Cause::Malformed, why);
    let id = OperatorRequestId::read(&message.request_id)?;
    let measure = match (message.mode(), message.seconds) {
        (wire::RevokeMode::Cutoff, None) => RevocationMode::Cutoff,
        (wire::RevokeMode::Block, Some(seconds)) => {
            RevocationMode::Block(Ttl::from_seconds(seconds))
        }
        (wire::RevokeMode::Lift, None) => RevocationMode::Lift,
        _ => return Err(malformed("a block needs a duration, and no other mode may have one")),
    };
    let target = message.target.as_ref();
    let target = match target.ok_or_else(|| malformed("the request names no target"))? {
        Target::Token(text) => RevocationTarget::TokenText(text),
        Target::Session(party) => RevocationTarget::Session(self::party(party)),
        Target::Subject(party) => RevocationTarget::Subject(self::party(party)),
        Target::Account(party) if measure == RevocationMode::Lift => {
            RevocationTarget::Enabled(self::party(party), Duration::ZERO)
        }
        Target::Account(_) => return Err(malformed("only its provider blocks an account")),
        Target::Client(id) => RevocationTarget::Client(id),
        Target::List(bits) => RevocationTarget::List(ListId::new(*bits)),
        Target::Region(name) => RevocationTarget::Region(name),
        Target::Rule(id) => RevocationTarget::Rule(id),
        Target::Key(wire::Key { region, thumbprint }) => {
            let thumbprint = thumbprint.as_ref().try_into().map(FixedBytes);
            let malformed = |_| malformed("the thumbprint of a key must have 32 bytes");
            RevocationTarget::Key(region, thumbprint.map_err(malformed)?)
        }
    };
    let of_region = matches!(target, RevocationTarget::Region(_) | RevocationTarget::Key(..));
    let is_line = |text: &String| {
        !text.contains(char::is_control) && (1..=REASON_CHARS_MAX).contains(&text.chars().count())
    };
    if !message.reason.iter().all(|text| of_region && is_line(text)) {
        let why = format!(
            "a reason must be one line of 1 to {REASON_CHARS_MAX} characters, and is allowed only \
             for a key or a region"
        );
        return Err(malformed(&why));
    }
    let (home, reason) = (message.home.as_deref(), message.reason.as_deref());
    Ok((id, RequestedRevocation { target, measure, home, reason }))
}

fn party(message: &wire::Party) -> RevokedParty<'_> {
    let wire::Party { upstream, tenant, value, service } = message;
    RevokedParty { upstream, tenant: tenant.as_deref(), value, service: *service }
}

/// Wipes personal values and tokens.
impl Drop for wire::RevokeRequest {
    fn drop(&mut self) {
        if let Some(
            Target::Token(value)
            | Target::Account(wire::Party { value, .. })
            | Target::Session(wire::Party { value, .. })
            | Target::Subject(wire::Party { value, .. }),
        ) = &mut self.target
        {
            value.zeroize();
        }
    }
}

impl RequestedRevocation<'_> {
    /// Converts the revocation into its message.
    pub(super) fn to_message(self, id: OperatorRequestId) -> wire::RevokeRequest {
        let (mode, seconds) = match self.measure {
            RevocationMode::Cutoff => (wire::RevokeMode::Cutoff, None),
            RevocationMode::Block(length) => (wire::RevokeMode::Block, Some(length.seconds())),
            RevocationMode::Lift => (wire::RevokeMode::Lift, None),
        };
        wire::RevokeRequest {
            request_id: id.to_bytes(),
            mode: mode.into(),
            seconds,
            target: to_target(self.target),
            home: self.home.map(str::to_owned),
            reason: self.reason.map(str::to_owned),
        }
    }
}

/// Converts a target, or returns `None` for one that only a node can name.
fn to_target(target: RevocationTarget<'_>) -> Option<Target> {
    let party = |party: RevokedParty<'_>| wire::Party {
        upstream: party.upstream.to_owned(),
        tenant: party.tenant.map(str::to_owned),
        value: party.value.to_owned(),
        service: party.service,
    };
    Some(match target {
        RevocationTarget::Client(id) => Target::Client(id.to_owned()),
        RevocationTarget::Key(region, FixedBytes(thumbprint)) => Target::Key(wire::Key {
            region: region.to_owned(),
            thumbprint: thumbprint.to_vec().into(),
        }),
        RevocationTarget::List(list) => Target::List(list.bits()),
        RevocationTarget::Region(name) => Target::Region(name.to_owned()),
        RevocationTarget::Rule(id) => Target::Rule(id.to_owned()),
        RevocationTarget::Session(session) => Target::Session(party(session)),
        RevocationTarget::Subject(subject) => Target::Subject(party(subject)),
        RevocationTarget::TokenText(text) => Target::Token(text.to_owned()),
        RevocationTarget::Enabled(person, _) => Target::Account(party(person)),
        RevocationTarget::Disabled(..)
        | RevocationTarget::LoggedOut(..)
        | RevocationTarget::LoggedOutPerson(..)
        | RevocationTarget::Login(_)
        | RevocationTarget::Token(_) => return None,
    })
}

impl From<RevocationReceipt> for wire::RevokeReply {
    fn from(revoked: RevocationReceipt) -> Self {
        let RevocationReceipt { receipt, agreed, may_return, effect } = revoked;
        let effect = effect.map(|effect| {
            let RevocationEffect { region, ended, known, is_home, elsewhere } = effect;
            wire::Effect { region, ended, known, is_home, elsewhere }
        });
        Self { receipt, agreed, may_return, effect }
    }
}

impl From<wire::RevokeReply> for RevocationReceipt {
    fn from(reply: wire::RevokeReply) -> Self {
        let wire::RevokeReply { receipt, agreed, may_return, effect } = reply;
        let effect = effect.map(|effect| {
            let wire::Effect { region, ended, known, is_home, elsewhere } = effect;
            RevocationEffect { region, ended, known, is_home, elsewhere }
        });
        Self { receipt, agreed, may_return, effect }
    }
}

impl From<RevokeError> for AdminError {
    fn from(error: RevokeError) -> Self {
        let cause = match error {
            RevokeError::Control(error) => return error.into(),
            RevokeError::NoStandIn | RevokeError::NotBlocked | RevokeError::Order(_) => {
                Cause::NotRevocable
            }
            RevokeError::Refused(_) => Cause::Refused,
            RevokeError::Record(_) | RevokeError::Unsaved | RevokeError::Json(_) => {
                Cause::AuditUnavailable
            }
            RevokeError::Entropy(_) | RevokeError::Committed(_) => Cause::Local,
        };
        Self::new(cause, error)
    }
}
