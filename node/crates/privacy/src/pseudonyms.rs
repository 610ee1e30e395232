//! Finds the person behind the `sub` of a token.
//!
//! A pseudonym is an HMAC, so only the personal part of a token's record leads back from it. The person's
//! id stays in the node: between the steps of a search, a client holds only the number of such a record.

use std::time::Duration;

use exequatur_admin_api::{AdminError, Cause};
use exequatur_audit::{Guest, PersonName, PersonalData, SearchCursor};
use exequatur_core::region::RegionId;
use exequatur_policy::{region_policy::RegionPolicy, subject::PairwiseKey, trust::Provider};
use exequatur_store::{LogNumber, RecordId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::{Custodian, retention_error};

/// The time after which a request begins no further step of a search. Each request leaves two records, so
/// it should do more than one short step.
const SEARCH_TIME: Duration = Duration::from_secs(1);
/// The name in a referral is padded to a multiple of this, to hide the length of the id.
const REFERRAL_BLOCK_BYTES: usize = 128;

/// The person or service that a record names. It has no `Debug`, because it is personal data.
pub struct LinkedPerson {
    /// The provider's issuer at the time of the record. For a visitor it is that of the home region.
    pub issuer: String,
    /// The provider's tenant, if it has several.
    pub tenant: Option<String>,
    /// The id at the issuer. For a visitor it is the `sub` of the border grant.
    pub value: Zeroizing<String>,
    /// The person's identity as a guest, if their home is another region.
    pub guest: Option<Guest>,
    /// True if the id is that of a service.
    pub is_service: bool,
    /// The home region, if this region has served the person as its stand-in. A guest without it is a
    /// visitor, who has crossed a border.
    pub served_for: Option<RegionId>,
}

/// The members of a token's record that say whose id its personal part has.
#[derive(Deserialize)]
struct TokenMembers {
    home: Option<RegionId>,
    tenant: Option<String>,
    #[serde(default)]
    service: bool,
}

/// A record whose personal part links a pseudonym to a person.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordLink {
    /// The log.
    pub log: LogNumber,
    /// The number of the record.
    pub seq: u64,
}

/// The state of a search for the person behind a pseudonym. The default is the beginning.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PseudonymSearch {
    after: Option<SearchCursor>,
    /// The latest record that was found.
    link: Option<RecordLink>,
    /// The number of rows and personal parts that could not be read.
    unreadable: u64,
}

impl LinkedPerson {
    /// Returns `None` if the public part is not that of a token.
    fn new(record: &[u8], personal: PersonalData) -> Option<Self> {
        let TokenMembers { home, tenant, service } = serde_json::from_slice(record).ok()?;
        Some(Self {
            issuer: personal.issuer,
            tenant,
            value: Zeroizing::new(personal.subject),
            guest: personal.guest,
            is_service: service,
            served_for: home,
        })
    }

    /// Returns a text by which the home region finds the person without a record. `key` is that region's.
    pub fn referral(&self, key: &PairwiseKey) -> Option<String> {
        let name = (&self.issuer, &self.tenant, self.value.as_str(), self.is_service);
        let mut json = Zeroizing::new(serde_json::to_vec(&name).ok()?);
        let padded = json.len().next_multiple_of(REFERRAL_BLOCK_BYTES);
        // JSON allows trailing spaces, so the reader need not remove the padding.
        json.resize(padded, b' ');
        key.seal_referral(&json)
    }

    /// Returns the person of a [referral](Self::referral), or `None` if the text is none under this key.
    pub fn from_referral(key: &PairwiseKey, text: &str) -> Option<Self> {
        let (issuer, tenant, value, is_service): (String, Option<String>, String, bool) =
            serde_json::from_slice(&key.open_referral(text)?).ok()?;
        let value = Zeroizing::new(value);
        Some(Self { issuer, tenant, value, guest: None, is_service, served_for: None })
    }

    /// Returns the guest that the person is, if they have crossed a border.
    #[must_use]
    pub fn visitor(&self) -> Option<&Guest> {
        self.guest.as_ref().filter(|_| self.served_for.is_none())
    }

    /// Returns the provider that accepts the tokens of the person now. The issuer decides, and not the name in
    /// the record: that name may belong to another provider by now, at which the id is another person's.
    ///
    /// # Errors
    /// No `[[provider]]` has the issuer and the tenant.
    pub fn provider<'p>(&self, policy: &'p RegionPolicy) -> Result<&'p Provider, AdminError> {
        let with_issuer = |issuer: &str| {
            let mut providers = policy.providers.values();
            providers.find(|provider| provider.issuer == issuer && provider.tenant == self.tenant)
        };
        let by_alias = || with_issuer(policy.issuer_of_subjects(&self.issuer));
        with_issuer(&self.issuer).or_else(by_alias).ok_or_else(|| {
            let text = format_args!(
                "the `sub` belongs to {}, but no `[[provider]]` has that issuer and tenant any more, so the \
                 region accepts no token of it. If the person has an account at another provider, name that \
                 one with --provider",
                self.describe()
            );
            AdminError::new(Cause::NotRevocable, text)
        })
    }

    /// Checks that another record with the same `sub` names the same person. Two persons can share a
    /// `sub` where services get the provider's id, which is unique only within an issuer and a tenant.
    fn check_same(&self, other: &Self) -> Result<(), AdminError> {
        if self.issuer == other.issuer
            && self.tenant == other.tenant
            && self.value == other.value
            && self.is_service == other.is_service
            && self.served_for == other.served_for
        {
            return Ok(());
        }
        Err(AdminError::refused(format_args!(
            "the `sub` is ambiguous: records link it to {} and to {}. A service with this `sub` gets the \
             provider's id, so name the person with --provider in place of --pseudonym",
            self.describe(),
            other.describe(),
        )))
    }

    /// Describes the person by issuer, tenant and home region. The id is left out, because the text
    /// appears in errors.
    pub fn describe(&self) -> String {
        let kind = if self.is_service { "service" } else { "user" };
        let tenant = self.tenant.as_ref().map(|tenant| format!(", tenant `{tenant}`"));
        let home = self.served_for.as_ref().map(|home| format!(", at home in `{home}`"));
        let details: String = tenant.into_iter().chain(home).collect();
        format!("a {kind} of `{}`{details}", self.issuer)
    }
}

impl PseudonymSearch {
    /// Searches for about a second. Returns the person and a record that links them once all records are
    /// searched, and `None` before.
    ///
    /// # Errors
    /// The database fails, or the records link the `sub` to no person or to several.
    pub async fn advance(
        &mut self,
        custodian: &Custodian,
        policy: &RegionPolicy,
        sub: &str,
    ) -> Result<Option<(RecordLink, LinkedPerson)>, AdminError> {
        let began = Instant::now();
        loop {
            let found = Box::pin(self.step(custodian, policy, sub)).await?;
            if found.is_some() || began.elapsed() >= SEARCH_TIME {
                return Ok(found);
            }
        }
    }

    async fn step(
        &mut self,
        custodian: &Custodian,
        policy: &RegionPolicy,
        sub: &str,
    ) -> Result<Option<(RecordLink, LinkedPerson)>, AdminError> {
        let mut known = match self.link {
            Some(link) => Some((link, read_link(custodian, link, sub).await?)),
            None => None,
        };
        let digest = custodian.persons.digest(&PersonName::of_pseudonym(sub));
        // Stored entries have no `sub`.
        let found = custodian.search_records(&digest, self.after).await.map_err(retention_error)?;
        self.unreadable = self.unreadable.saturating_add(found.unreadable);
        for record in found.records {
            let Some(person) = LinkedPerson::new(&record.stored.sealed.record, record.personal)
            else {
                self.unreadable = self.unreadable.saturating_add(1);
                continue;
            };
            if let Some((_, earlier)) = &known {
                earlier.check_same(&person)?;
            }
            known = Some((RecordLink { log: record.log.into(), seq: record.stored.seq }, person));
        }
        self.link = known.as_ref().map(|(link, _)| *link);
        self.after = found.next;
        // A service may have millions of records, and the name that the region gives it is unique.
        let is_unique = known
            .as_ref()
            .is_some_and(|(_, person)| person.is_service && person.value.as_str() != sub);
        if self.after.is_some() && !is_unique {
            return Ok(None);
        }
        known.map(Some).ok_or_else(|| not_linked(policy, self.unreadable))
    }
}

/// Returns the person of a record, if it is that of a token with this `sub`. So a link that a client has
/// made up leads to no person whose pseudonym the client does not have.
///
/// # Errors
/// The database fails, or the record does not link this `sub`.
pub async fn read_link(
    custodian: &Custodian,
    link: RecordLink,
    sub: &str,
) -> Result<LinkedPerson, AdminError> {
    let id = RecordId { log: link.log.into(), seq: link.seq };
    let part = custodian.read_linked_part(id).await.map_err(retention_error)?;
    let part = part.filter(|(_, personal)| personal.regional_subject == sub);
    let person =
        part.and_then(|(stored, personal)| LinkedPerson::new(&stored.sealed.record, personal));
    person.ok_or_else(|| {
        let text = "the record that `link` names does not link this `sub`, or was erased since the \
                    search: search again";
        AdminError::new(Cause::NotRevocable, text)
    })
}

fn not_linked(policy: &RegionPolicy, unreadable: u64) -> AdminError {
    let region = &policy.region;
    if unreadable > 0 {
        // A refusal, because repeating the request does not make the rows readable.
        let text = format_args!(
            "no readable record of `{region}` links this `sub` to a person, but {unreadable} rows or \
             personal parts cannot be read: run `exequatur audit verify`, or name the person with \
             --provider and the id at the provider"
        );
        return AdminError::new(Cause::NotRevocable, text);
    }
    let stand_ins: String = policy.stand_ins.iter().map(|other| format!(" `{other}`")).collect();
    let stand_ins = if stand_ins.is_empty() {
        stand_ins
    } else {
        format!(". If the token has `exq_home`, a stand-in has issued it:{stand_ins}")
    };
    AdminError::new(
        Cause::NotRevocable,
        format_args!(
            "no record of `{region}` links this `sub` to a person. Copy it exactly, with its capital \
             letters, and ask the region that has issued the token (`iss`){stand_ins}. After `audit.keep` \
             or an erasure, name the person with --provider and the id at the provider. For a client's \
             own token, use `exequatur revoke client`"
        ),
    )
}

#[cfg(test)]
mod tests {
    use exequatur_fixtures::region::RegionFiles;
    use serde_json::{Value, json};

    use super::*;

    /// Returns the person of a record with these public members.
    fn linked(record: &Value, issuer: &str, id: &str) -> LinkedPerson {
        let personal = PersonalData {
            issuer: issuer.to_owned(),
            subject: id.to_owned(),
            regional_subject: id.to_owned(),
            actor: None,
            guest: None,
            began: None,
        };
        LinkedPerson::new(record.to_string().as_bytes(), personal).unwrap()
    }

    #[test]
    fn a_referral_opens_only_unchanged_and_with_its_key() {
        let key = PairwiseKey::new(&[7; 32]);
        let of = |id| linked(&json!({"tenant": "t", "service": true}), "https://a.example", id);
        let referral = of("marker").referral(&key).unwrap();
        let opened = LinkedPerson::from_referral(&key, &referral).unwrap();
        assert_eq!(opened.check_same(&of("marker")), Ok(()));
        assert_eq!(of("a").referral(&key).unwrap().len(), referral.len());
        assert!(LinkedPerson::from_referral(&PairwiseKey::new(&[8; 32]), &referral).is_none());
        assert!(LinkedPerson::from_referral(&key, &referral.replace('.', ".AAAA")).is_none());
    }

    #[test]
    fn a_sub_of_two_persons_is_refused_without_their_ids() {
        let first = linked(&json!({"client": "shop"}), "https://a.example", "marker");
        let again = linked(&json!({"client": "bank"}), "https://a.example", "marker");
        assert_eq!(first.check_same(&again), Ok(()));
        for (other, named) in [
            (linked(&json!({}), "https://b.example", "marker"), "`https://b.example`"),
            (linked(&json!({"tenant": "t2"}), "https://a.example", "marker"), "tenant `t2`"),
            (linked(&json!({"service": true}), "https://a.example", "marker"), "a service"),
            (linked(&json!({"home": "us-east"}), "https://a.example", "marker"), "`us-east`"),
            (linked(&json!({}), "https://a.example", "marker-2"), "ambiguous"),
        ] {
            let message = first.check_same(&other).unwrap_err().message;
            assert!(message.contains(named) && !message.contains("marker"), "{message}");
        }
    }

    #[test]
    fn a_person_belongs_to_the_provider_with_the_issuer_and_tenant_of_the_record() {
        const FORMER: &str = "https://former.example";
        let mut policy = RegionFiles::example("eu-central").policy();
        let current = policy.providers.values().next().unwrap().clone();
        let record = json!({"provider": current.name, "tenant": current.tenant});
        let person = linked(&record, &current.issuer, "marker");
        assert_eq!(person.provider(&policy).unwrap().name, current.name);

        let of_other_tenant = linked(&json!({"tenant": "other"}), &current.issuer, "marker");
        let of_former_issuer = linked(&record, FORMER, "marker");
        for person in [&of_other_tenant, &of_former_issuer] {
            let message = person.provider(&policy).unwrap_err().message;
            assert!(message.contains(&person.issuer) && !message.contains("marker"), "{message}");
        }

        // The former issuer has become an alias.
        policy.providers.insert(FORMER.to_owned(), current.clone());
        assert_eq!(of_former_issuer.provider(&policy).unwrap().issuer, current.issuer);
    }
}
