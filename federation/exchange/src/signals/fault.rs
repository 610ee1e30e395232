//! The reasons for which the token of a transmitter is refused.

use exequatur_core::refusal::{self, Hint, Refusal};
use exequatur_policy::trust::Transmitter;
use exequatur_verify::jose::UnverifiedJws;
use serde_json::Value;

use super::{EVENTS_MAX, Protocol};
use crate::verified::Mismatch;

/// The fault of a transmitter's token, with the remedy. No text contains anything of the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum SignalFault {
    #[error("`aud` is not in `security_events.audience` of the `[[provider]]`: add it there")]
    Audience,
    #[error("the body is not a JSON object with `sub_id`")]
    Body,
    #[error(
        "`sub` is not in `security_events.revocation_clients` of the `[[provider]]`: add the \
         client's id there"
    )]
    Client,
    #[error("its subjects name different users or sessions: correct it at the transmitter")]
    Disagreement,
    #[error(
        "it has expired, is not yet valid, or is valid for more than an hour: compare the \
         transmitter's clock with this node's"
    )]
    Expired,
    #[error(
        "`iss` of its subject is neither `issuer` of the `[[provider]]`, nor in `issuer_aliases`, \
         nor `security_events.issuer`: a transmitter speaks only of the users of its provider"
    )]
    ForeignSubject,
    #[error("`jti` is missing: configure the transmitter to send it")]
    Id,
    #[error("`iss` is not `security_events.issuer` of a `[[provider]]`")]
    Issuer,
    #[error("the token is missing, or is not a signed JWT of at most 16 KiB")]
    Malformed,
    #[error("{}", crate::verified::LogoutFault::NoRoom)]
    NoRoom,
    #[error("it is a token of another kind, such as an access token or a logout token")]
    OtherToken,
    #[error(
        "it is older than the longest lifetime of a token, so it was not applied: compare the \
         transmitter's clock with this node's, and if the user must still be logged out, run \
         `exequatur revoke subject`"
    )]
    Outdated,
    #[error(
        "no key of the transmitter verifies it: check `security_events.jwks_uri` and `algorithms` \
         of the `[[provider]]`"
    )]
    Signature,
    #[error(
        "the account was disabled at the same time, so it stays blocked: if it is enabled at the \
         provider, run `exequatur revoke lift --origin provider`"
    )]
    Simultaneous,
    #[error(
        "the transmitter exceeds `security_events.rate` of the `[[provider]]`: raise it if the \
         events are genuine, and replace the transmitter's key if they are not"
    )]
    TooFast,
    #[error("it has more than {EVENTS_MAX} events")]
    TooMany,
    #[error(
        "`typ` of its header is not `secevent+jwt`: if it is `JWT` or missing, set \
         `security_events.typ_optional` of the `[[provider]]`"
    )]
    Type,
    #[error(
        "the time at which the account was enabled is missing, unreadable or in the future: correct \
         the transmitter's clock, and run `exequatur revoke lift --origin provider`"
    )]
    Undated,
    #[error(
        "it names no user in a format of `security_events.subject_formats` of the `[[provider]]`: \
         have the transmitter send `iss_sub`, or list the format that has the value of \
         `profile.subject`"
    )]
    Unmapped,
}

impl SignalFault {
    /// Returns whether only the transmitter can cause the fault, so that operators must learn of it.
    #[must_use]
    pub const fn is_of_transmitter(self) -> bool {
        !matches!(self, Self::Issuer | Self::Malformed | Self::OtherToken | Self::Signature)
    }

    /// Returns whether the token may be meant for another provider of the same transmitter.
    #[must_use]
    pub const fn may_fit_other_stream(self) -> bool {
        matches!(self, Self::Client | Self::ForeignSubject | Self::Signature)
    }

    /// Returns whether a wrong clock of this node can be the cause.
    #[must_use]
    pub const fn depends_on_clock(self) -> bool {
        matches!(self, Self::Expired | Self::Outdated | Self::Undated)
    }

    /// Returns whether every token of a stream has the fault, so that any accepted one shows its end.
    #[must_use]
    pub const fn is_of_stream(self) -> bool {
        matches!(self, Self::Audience | Self::Type)
    }

    /// Returns the value of the token that has caused the fault. These faults are found only after the
    /// signature was checked.
    #[must_use]
    pub fn mismatch(self, transmitter: &Transmitter, jws: &UnverifiedJws) -> Option<Mismatch> {
        let typ = jws.typ().map(Value::from);
        let members = [
            (Self::Audience, jws.payload().get("aud"), transmitter.audience.as_slice()),
            (Self::Client, jws.payload().get("sub"), &transmitter.revocation_clients),
            (Self::Type, typ.as_ref(), &["secevent+jwt".to_owned()]),
        ];
        let (_, found, expected) = members.into_iter().find(|(fault, ..)| *fault == self)?;
        Some(Mismatch::new(found, expected))
    }

    /// Returns the refusal of a request with this fault.
    #[must_use]
    pub fn refusal(self, protocol: Protocol<'_>, mismatch: Option<&Mismatch>) -> Refusal {
        let id = match (protocol, self) {
            (_, Self::NoRoom) => refusal::LOGOUT_NO_ROOM,
            (_, Self::TooFast) => refusal::RATE_LIMITED,
            (Protocol::SecurityEvent, Self::Audience) => refusal::EVENT_AUDIENCE,
            (Protocol::SecurityEvent, Self::Issuer) => refusal::EVENT_ISSUER,
            (Protocol::SecurityEvent, Self::Signature) => refusal::EVENT_SIGNATURE,
            (Protocol::SecurityEvent, _)
            | (_, Self::Body | Self::Disagreement | Self::ForeignSubject | Self::Unmapped) => {
                refusal::EVENT_UNACCEPTABLE
            }
            (Protocol::GlobalRevocation(_), _) => refusal::TRANSMITTER_UNAUTHENTICATED,
        };
        Refusal {
            hint: Some(Hint::Fault(Mismatch::for_sender(mismatch, self))),
            ..id.because(self.to_string())
        }
    }
}
