//! Signed statements for auditors: a JWT that contains the region's public audit key. The ledger
//! says which region the key belongs to.

use std::{collections::BTreeMap, num::NonZeroU64};

use exequatur_core::{
    fixed::{Digest, FixedBytes},
    oauth::{TYP_EVIDENCE, TYP_INCIDENT},
    time::UnixTime,
};
use exequatur_drill::Verdict;
use exequatur_issuance::statement::IncidentReport;
use exequatur_ledger::KeyThumbprint;
use exequatur_verify::jose::{PublicKey, UnverifiedJws, sha256};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::{
    auditing::{AuditError, Failure},
    key_history::AuditKeyOwner,
};

/// A statement whose signature matches the key in it.
pub struct Statement {
    /// The payload of the JWT.
    pub claims: Map<String, Value>,
    /// The thumbprint of the key (RFC 7638).
    pub kid: KeyThumbprint,
}

/// What a genuine statement amounts to.
#[derive(Clone, Copy)]
pub struct Judgement<'a> {
    signer: &'a str,
    /// Whether `iss` is the issuer of the signer.
    pub issuer: IssuerClaim<'a>,
    /// The verdict in the file, if that is the report of a drill.
    pub drill: Option<Verdict>,
}

/// The members of a signed report that say when and how far the log was read.
#[derive(Deserialize)]
pub struct IncidentPosition {
    /// The time of the count.
    pub iat: UnixTime,
    /// The number of records that were read.
    pub records: u64,
    /// The root of their tree.
    pub root: Digest,
    /// The number of further records, which were lost or not anchored.
    pub later_records: Option<NonZeroU64>,
}

/// The part of a drill's report that decides the exit code. Every release writes it.
#[derive(Deserialize)]
struct DrillReport {
    verdict: Verdict,
}

/// How the `iss` of a statement compares with the present issuers. The federation keeps no earlier ones, and
/// a region can take the former issuer of another. So `iss` never refutes a statement: the key names the signer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IssuerClaim<'a> {
    /// The signer has this issuer.
    Present,
    /// No region has it. The signer may have had it.
    Unknown,
    /// Only another region has it, so a reader could take that one for the signer.
    OfRegion(&'a str),
}

impl Statement {
    /// Verifies a statement's signature with the key in it. The caller must check whose key it is.
    ///
    /// # Errors
    /// The text is no statement, or its signature is wrong.
    pub fn verify(text: &str) -> Result<Self, AuditError> {
        let refused = |why: &str| {
            AuditError::new(Failure::Refused, format_args!("not a valid statement: {why}"))
        };
        let jws = UnverifiedJws::parse(text.trim_end()).map_err(|e| refused(&e.to_string()))?;
        if !matches!(jws.typ(), Some(TYP_EVIDENCE | TYP_INCIDENT)) {
            return Err(refused("it is another kind of token"));
        }
        let key = jws.payload().get("key").and_then(Value::as_object);
        let key = key.ok_or_else(|| refused("it has no key"))?;
        let key = PublicKey::from_jwk(key).map_err(|e| refused(&e.to_string()))?;
        let algorithm = jws.claimed_algorithm();
        jws.verify(&key, algorithm).map_err(|e| refused(&e.to_string()))?;
        let kid = exequatur_verify::jose::from_base64url(key.thumbprint().as_str());
        let kid = kid.and_then(|bytes| bytes.try_into().ok()).map(FixedBytes);
        let kid = kid.ok_or_else(|| refused("its key has no thumbprint"))?;
        Ok(Self { claims: jws.payload().clone(), kid })
    }

    /// Compares the content of a file with the digest in the statement.
    ///
    /// # Errors
    /// The statement is about another file.
    pub fn check_file(&self, file: &[u8]) -> Result<(), AuditError> {
        let said = self.claims.get("sha256").and_then(Value::as_str);
        if said != Some(FixedBytes(sha256(file)).to_string().as_str()) {
            return Err(AuditError::new(Failure::Refused, "the statement is about another file"));
        }
        Ok(())
    }

    /// Compares the statement with the region that owns its key. `issuers` has the issuer of each present
    /// region, and `file` has passed [`Self::check_file`].
    ///
    /// # Errors
    /// The statement or the file contradicts the signer. The message quotes them without escaping.
    pub fn judge<'a>(
        &self,
        signer: &'a str,
        issuers: &'a BTreeMap<String, String>,
        file: Option<&[u8]>,
    ) -> Result<Judgement<'a>, AuditError> {
        let report: Option<Value> = file.and_then(|file| serde_json::from_slice(file).ok());
        if let Some(claim) = false_claim(signer, &self.claims, &report.unwrap_or_default()) {
            let text = format_args!("the statement is signed by `{signer}`, but {claim}");
            return Err(AuditError::new(Failure::Refused, text));
        }
        let issuer = IssuerClaim::judge(signer, issuers, &self.claims);
        let drill = file.and_then(|file| serde_json::from_slice::<DrillReport>(file).ok());
        Ok(Judgement { signer, issuer, drill: drill.map(|report| report.verdict) })
    }

    /// Returns when and how far the signer of an incident report has read its log.
    ///
    /// # Errors
    /// The statement is no incident report.
    pub fn incident_position(&self) -> Result<IncidentPosition, AuditError> {
        IncidentPosition::deserialize(&Value::Object(self.claims.clone()))
            .map_err(|_| other_report())
    }

    /// Compares an incident report with the caller's own count of the same records of `region`, and returns
    /// the confirmed report.
    ///
    /// # Errors
    /// The figures differ, or `signer` is another region.
    pub fn check_incident(
        &self,
        counted: IncidentReport,
        signer: &str,
        region: &str,
    ) -> Result<IncidentReport, AuditError> {
        // Only the node knows how far the log reached when it counted.
        let later_records = self.incident_position()?.later_records;
        let report = IncidentReport { later_records, ..counted };
        let mut said = self.claims.clone();
        said.remove("key");
        let is_same = json!(report) == Value::Object(said) && signer == region;
        if is_same { Ok(report) } else { Err(other_report()) }
    }
}

impl Judgement<'_> {
    /// Returns whether a reader can rely on the statement as it stands.
    ///
    /// # Errors
    /// `iss` is the issuer of another region, or the drill has not passed.
    pub fn outcome(self) -> Result<(), AuditError> {
        let Self { signer: region, issuer, drill: verdict } = self;
        if let IssuerClaim::OfRegion(other) = issuer {
            let text = format_args!(
                "the statement is signed by `{region}`, but its `iss` is now the issuer of `{other}`. It is no \
                 statement of `{other}`: ask both regions whether `{region}` has had that issuer before"
            );
            return Err(AuditError::new(Failure::Degraded, text));
        }
        // A pipeline that checks only the signature must not take a failed drill for a success.
        match verdict {
            Some(verdict) if verdict != Verdict::Pass => Err(AuditError::new(
                Failure::Degraded,
                format_args!("the report is genuine, but its verdict is `{}`", verdict.word()),
            )),
            Some(_) | None => Ok(()),
        }
    }
}

impl<'a> IssuerClaim<'a> {
    /// `issuers` has the issuer of each present region.
    fn judge(
        signer: &str,
        issuers: &'a BTreeMap<String, String>,
        said: &Map<String, Value>,
    ) -> Self {
        let iss = said.get("iss").and_then(Value::as_str);
        let is_named = |issuer: &String| iss == Some(issuer.as_str());
        if issuers.get(signer).is_some_and(is_named) {
            return Self::Present;
        }
        let owner = issuers.iter().find(|(_, issuer)| is_named(issuer));
        owner.map_or(Self::Unknown, |(region, _)| Self::OfRegion(region))
    }
}

/// Returns the region that has signed a statement. `owner` is that of the statement's key.
///
/// # Errors
/// No region has the key, or it is revoked.
pub fn signer_of(owner: Option<AuditKeyOwner>) -> Result<String, AuditError> {
    let refused = |why: &str| Err(AuditError::new(Failure::Refused, why));
    let Some(owner) = owner else {
        return refused(
            "no region of the federation has published the key that signed the statement",
        );
    };
    if owner.is_revoked {
        return refused("the key that signed the statement is revoked, so its author is unknown");
    }
    Ok(owner.region)
}

/// Returns what a statement, or the drill's report that it is about, says against its true signer. Every
/// region can sign any text. `report` may be null.
fn false_claim(signer: &str, said: &Map<String, Value>, report: &Value) -> Option<String> {
    let requested_by = said.get("requested_by").unwrap_or(&Value::Null);
    let drilled = report.pointer("/live/region");
    if requested_by == signer || drilled.is_some_and(|drilled| drilled == signer) {
        return Some("a region cannot vouch for its own drill".to_owned());
    }
    if let Some(named) = report.pointer("/live/signed_by").filter(|named| *named != signer) {
        return Some(format!("the report says that {named} signs it"));
    }
    let drilled = drilled.filter(|drilled| *drilled != requested_by)?;
    Some(format!("{requested_by} has asked for it, and the report is about {drilled}"))
}

fn other_report() -> AuditError {
    let text = "the report that the node has signed differs from what its log gives, so it was \
                not written. Records may have been deleted meanwhile: run the command again";
    AuditError::new(Failure::Refused, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_issuer_is_not_confirmed_and_that_of_another_region_is_named() {
        let issuers = ["eu", "us"].map(|name| (name.to_owned(), format!("https://{name}")));
        let issuers = BTreeMap::from(issuers);
        for (signer, iss, expected) in [
            ("us", json!("https://us"), IssuerClaim::Present),
            ("us", json!("https://former"), IssuerClaim::Unknown),
            ("us", json!(["https://us"]), IssuerClaim::Unknown),
            ("gone", json!("https://gone"), IssuerClaim::Unknown),
            ("eu", json!("https://us"), IssuerClaim::OfRegion("us")),
            ("gone", json!("https://us"), IssuerClaim::OfRegion("us")),
        ] {
            let said = json!({ "iss": iss });
            let said = said.as_object().unwrap();
            assert_eq!(IssuerClaim::judge(signer, &issuers, said), expected, "{signer} {iss}");
            assert_eq!(false_claim(signer, said, &Value::Null), None);
        }
    }

    #[test]
    fn a_statement_must_agree_with_its_true_signer() {
        let report = json!({"live": {"region": "eu", "signed_by": "us"}});
        for (signer, requested_by, report, expected) in [
            ("us", "eu", &report, None),
            ("us", "eu", &Value::Null, None),
            ("eu", "eu", &Value::Null, Some("its own drill")),
            ("eu", "ap", &report, Some("its own drill")),
            ("ap", "eu", &report, Some("says that \"us\" signs it")),
            ("us", "ap", &report, Some("the report is about \"eu\"")),
        ] {
            let said = json!({"requested_by": requested_by});
            let found = false_claim(signer, said.as_object().unwrap(), report);
            let is_expected = match (&found, expected) {
                (Some(found), Some(expected)) => found.contains(expected),
                (found, expected) => found.is_none() && expected.is_none(),
            };
            assert!(is_expected, "{signer} {said}: {found:?}");
        }
    }
}
