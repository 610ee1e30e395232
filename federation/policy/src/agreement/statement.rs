//! The signed message from one region to another, with all that the sender proposes and approves
//! now. Each statement replaces the one before it, so a region can send it any number of times.

use std::collections::BTreeSet;

use exequatur_core::{fixed::FixedBytes, region::RegionId};
use exequatur_ledger::{IdentityKey, Signature};
use exequatur_verify::jose::{base64url, from_base64url};
use serde::{Deserialize, Serialize};

use super::{OnwardStatement, StandInDecisions};
use crate::{content::Fingerprint, terms::Terms};

/// Separates the signatures of statements from all others of the identity key.
const DOMAIN: &[u8] = b"exequatur statement\0";
/// The maximum size of a statement in bytes.
const BYTES_MAX: usize = 64 * 1024;
/// The length of the signature and its dot.
const SIGNATURE_CHARS: usize = 87;

/// The position of one region towards another. It names no operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// The region that signs.
    pub from: RegionId,
    /// The region that it is for.
    pub to: RegionId,
    /// The digest of the federation's name, and of both identity keys and jurisdictions.
    pub binding: Fingerprint,
    /// A number that grows with each statement of this pair.
    pub sequence: u64,
    /// What it would send to the receiver.
    pub offers: Terms,
    /// The stand-ins that its file names, whether or not they are approved. The sender of a border approves
    /// them, and a stand-in tells by them the end of its role from approvals that a recovery has yet to renew.
    pub stand_ins: BTreeSet<RegionId>,
    /// What its operators have decided about the receiver's stand-ins.
    pub stand_in_decisions: StandInDecisions,
    /// What it has approved of the receiver's offers.
    pub accepts: Terms,
    /// The id of the receiver's offers, if its operators have rejected them.
    pub rejects: Option<Fingerprint>,
    /// The ids of the changes of the federation document that its operators have rejected.
    pub rejected_changes: Vec<Fingerprint>,
    /// Its HPKE public key in base64url, for secrets and copies.
    pub key: String,
    /// The digest of the secrets and the copy that go with what both have approved.
    pub package: Option<Fingerprint>,
    /// What each does with records of the other's users.
    #[serde(default, skip_serializing_if = "OnwardStatement::is_empty")]
    pub onward: OnwardStatement,
}

/// A statement with the signature of its region's identity key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct SignedStatement {
    statement: Box<Statement>,
    /// The signed JSON, which may have members of a later release.
    json: String,
    signature: Signature,
}

impl Statement {
    /// Returns the bytes that the identity key signs.
    #[must_use]
    pub fn signing_bytes(&self) -> Vec<u8> {
        [DOMAIN, self.json().as_bytes()].concat()
    }

    /// Returns whether the other region would read a statement of this size.
    #[must_use]
    pub fn fits(&self) -> bool {
        self.json().len() + SIGNATURE_CHARS <= BYTES_MAX
    }

    /// Adds the signature of [`Self::signing_bytes`].
    #[must_use]
    pub fn signed(self, signature: Signature) -> SignedStatement {
        SignedStatement { json: self.json(), statement: Box::new(self), signature }
    }

    fn json(&self) -> String {
        // All keys of its maps are texts.
        serde_json::to_string(self).unwrap_or_default()
    }
}

impl SignedStatement {
    /// Returns the content, which [`Self::verify`] authenticates.
    #[must_use]
    pub fn statement(&self) -> &Statement {
        &self.statement
    }

    /// Returns the digest by which records and hand-overs name the statement.
    #[must_use]
    pub fn id(&self) -> Fingerprint {
        Fingerprint::new(self.json.as_bytes())
    }

    /// Returns whether an identity key has signed the statement.
    #[must_use]
    pub fn verify(&self, identity: &IdentityKey) -> bool {
        identity.verify(&[DOMAIN, self.json.as_bytes()].concat(), &self.signature)
    }
}

impl From<SignedStatement> for String {
    fn from(signed: SignedStatement) -> Self {
        format!("{}.{}", base64url(signed.signature.bytes()), signed.json)
    }
}

impl TryFrom<String> for SignedStatement {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let read = || {
            let (signature, json) = text.split_once('.').filter(|_| text.len() <= BYTES_MAX)?;
            let signature = FixedBytes(from_base64url(signature)?.try_into().ok()?);
            Some(Self { statement: serde_json::from_str(json).ok()?, json: json.into(), signature })
        };
        read().ok_or("expected a signed statement of at most 64 KiB")
    }
}
