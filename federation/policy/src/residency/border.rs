//! Borders: the data that may be sent to another region or outside the federation, with the
//! permitted clients and purposes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use exequatur_core::{
    region::RegionId,
    time::{Ttl, UnixTime},
};
use jiff::{Timestamp, tz::TimeZone};
use schemars::JsonSchema;
use serde::Deserialize;
use serde::Serialize;

use crate::client::{ClientId, id_number};

/// A compiled `[[border]]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BorderRule {
    /// The id of the rule.
    pub id: String,
    /// The line of the rule in the region's file, from 1.
    pub line: usize,
    /// The destination of the claims.
    pub to: Destination,
    /// The clients that may use the rule. Maps the client's id in this region to its id at the
    /// destination.
    pub clients: BTreeMap<ClientId, ClientId>,
    /// The purposes that a client may request.
    pub purposes: Vec<String>,
    /// The legal basis of the transfer.
    pub legal_basis: LegalBasis,
    /// The claims that are sent, by their names in this region.
    pub claims: Vec<String>,
    /// The scopes that are sent, by their names at the destination.
    pub scopes: Vec<String>,
    /// The services behind a server outside the federation that a client may name as `resource`.
    pub resources: Vec<String>,
    /// The limits of the border.
    pub limits: BorderLimits,
    /// The role that is responsible for the rule. It is never a person's name.
    pub owner: String,
}

/// The destination of a border.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
pub enum Destination {
    /// Another region of the federation.
    Region(RegionId),
    /// An authorization server outside the federation, by its issuer.
    Server(String),
}

/// The legal basis of a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LegalBasis {
    /// A code of the closed list. It may be sent to other regions.
    pub code: LegalBasisCode,
    /// Free text for the region's own register. It is never sent to other regions.
    pub note: Option<String>,
}

/// The closed list of legal bases for a transfer (GDPR Articles 45 to 49 and similar laws).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LegalBasisCode {
    /// An adequacy decision for the destination.
    AdequacyDecision,
    /// Binding corporate rules.
    BindingCorporateRules,
    /// The explicit consent of the person.
    Consent,
    /// A contract with the person that requires the transfer.
    Contract,
    /// Both regions are in the same jurisdiction.
    SameJurisdiction,
    /// Standard contractual clauses.
    StandardClauses,
}

/// The limits of a border.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BorderLimits {
    /// The weakest accepted authentication context class.
    pub acr: Option<String>,
    /// The only classes that both ends of a border have approved, or `None` if they have approved any.
    /// The file may rank further ones above `acr`.
    pub approved_acr: Option<BTreeSet<String>>,
    /// The lifetime of the token that the destination region issues, or of the assertion for
    /// another server.
    pub ttl: Ttl,
    /// The time at which the rule expires: the end of its last day in UTC.
    pub expires: UnixTime,
}

impl Destination {
    /// Returns the region, if the destination is one.
    #[must_use]
    pub const fn region(&self) -> Option<&RegionId> {
        if let Self::Region(region) = self { Some(region) } else { None }
    }

    /// Returns whether the destination is the server with this issuer.
    #[must_use]
    pub fn is_server(&self, issuer: &str) -> bool {
        matches!(self, Self::Server(own) if own == issuer)
    }

    /// Returns the name in files and registers.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Region(region) => region.as_str(),
            Self::Server(issuer) => issuer,
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl BorderRule {
    /// Returns a warning if the rule [expires soon](expiry_notice), or has just expired.
    #[must_use]
    pub fn expiry_warning(&self, now: UnixTime) -> Option<String> {
        let notice = expiry_notice(self.limits.expires, now)?;
        Some(format!(
            "the border `{}` to {} {notice}: to keep the border open, set a later `limits.expires`",
            self.id, self.to
        ))
    }

    /// Returns the number that identifies the rule when it is suspended in all regions, because
    /// replicated data contains no text.
    #[must_use]
    pub fn number(&self) -> u32 {
        id_number(&self.id)
    }
}

/// The time before and after the end of a border in which operators are warned of it, in seconds. A
/// renewal needs a second organisation, and often a lawyer. A rule that has been expired for longer is
/// taken to be so on purpose.
const EXPIRY_NOTICE_SECONDS: u64 = 30 * 86_400;

/// Returns the predicate of a warning about a border that `expires` within 30 days of `now`, such as
/// `expires within 7 days, after 2027-06-30`.
#[must_use]
pub fn expiry_notice(expires: UnixTime, now: UnixTime) -> Option<String> {
    let left = expires.since(now);
    let past = now.since(expires);
    if left.max(past) > EXPIRY_NOTICE_SECONDS {
        return None;
    }
    let day = last_day(expires);
    Some(match left.div_ceil(86_400) {
        0 => format!("has expired after {day}"),
        1 => format!("expires within a day, after {day}"),
        days => format!("expires within {days} days, after {day}"),
    })
}

/// Returns the day (UTC) of the last second before `expires`, as `YYYY-MM-DD`.
pub(crate) fn last_day(expires: UnixTime) -> String {
    let last = i64::try_from(expires.seconds()).unwrap_or(i64::MAX).saturating_sub(1);
    // Configuration files cannot contain dates after the year 9999 either.
    let last = Timestamp::from_second(last).unwrap_or(Timestamp::MAX);
    TimeZone::UTC.to_datetime(last).date().to_string()
}

impl BorderLimits {
    /// Returns the last day on which the rule is valid (UTC), as `YYYY-MM-DD`.
    #[must_use]
    pub fn last_day(&self) -> String {
        last_day(self.expires)
    }
}

impl LegalBasisCode {
    /// All codes, in the order of the documentation.
    pub const ALL: [Self; 6] = [
        Self::AdequacyDecision,
        Self::StandardClauses,
        Self::BindingCorporateRules,
        Self::Contract,
        Self::Consent,
        Self::SameJurisdiction,
    ];

    /// Returns the code that [`Self::as_str`] writes as `name`, if there is one.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|code| code.as_str() == name)
    }

    /// Returns the code in files and registers.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::AdequacyDecision => "adequacy-decision",
            Self::BindingCorporateRules => "binding-corporate-rules",
            Self::Consent => "consent",
            Self::Contract => "contract",
            Self::SameJurisdiction => "same-jurisdiction",
            Self::StandardClauses => "standard-clauses",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_is_announced_for_thirty_days_and_recalled_for_as_long() {
        const DAY: u64 = 86_400;
        // The end of 2027-06-30.
        const END: u64 = 1_814_400_000;
        for (now, expected) in [
            (END - 30 * DAY - 1, None),
            (END - 30 * DAY, Some("expires within 30 days, after 2027-06-30")),
            (END - DAY - 1, Some("expires within 2 days, after 2027-06-30")),
            (END - 1, Some("expires within a day, after 2027-06-30")),
            (END, Some("has expired after 2027-06-30")),
            (END + 30 * DAY + 1, None),
        ] {
            let notice = expiry_notice(UnixTime::from_seconds(END), UnixTime::from_seconds(now));
            assert_eq!(notice.as_deref(), expected);
        }
    }
}
