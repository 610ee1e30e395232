//! Finds the changes of a configuration that going back to the earlier one does not undo.
//!
//! Most keys only decide the next request. A few are part of the name under which something is
//! stored, here or at a service, or decide when it is deleted. While such a change is in force, a
//! blocked user gets tokens, a service opens second accounts, or records are erased, and all of that
//! remains afterwards. So an operator must consent to it separately.
//!
//! The comparison uses the compiled values, because a preset or a default can change them without the
//! key that they belong to.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::{region::RegionId, time::Ttl};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    claims::Pointer,
    config::{ArchiveContent, Audit, CompiledConfig, period_text},
    federation::{Users, provider_beyond},
    region_policy::{RegionPolicy, Resource},
    residency::{ClaimAction, ClaimRule, Destination},
    revision::ProviderIdentity,
    subject::SubjectForm,
    trust::{Provider, ServicesHome},
};

/// What happens to users who get another name.
const USERS_ARE_NEW: &str = "blocks, disabled accounts and logouts no longer apply to them, and they \
    get another `sub` at every service";

/// The end of the key of a change by which users leave the region.
const HOME_RULE: &str = ".home_region";

/// A change that a rollback does not undo.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IrreversibleChange {
    /// The key or table, such as `provider["global"].issuer`.
    pub key: String,
    /// What happens, as a sentence without a full stop.
    pub effect: String,
    /// A way to the same goal without that effect, if there is one.
    pub advice: Option<String>,
    /// The stored data that the change concerns.
    pub data: AffectedData,
    /// The amounts of that data. Only a node can count them.
    pub counts: Vec<Count>,
}

/// The stored data that a change concerns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AffectedData {
    /// The blocks, stored logins and records of a provider's users.
    Users {
        /// The name of the `[[provider]]`.
        provider: String,
        /// Its tenant, if it has several.
        tenant: Option<String>,
        /// The values of `iss` in their tokens.
        issuers: Vec<String>,
    },
    /// All recorded tokens.
    Tokens,
    /// The recorded tokens for this resource or outside server.
    TokensFor(String),
    /// The recorded tokens with this claim.
    TokensWithClaim(String),
    /// The unexpired tokens of these clients.
    TokensOfClients(BTreeSet<String>),
    /// The personal parts of the records whose age is between two periods.
    PersonalParts {
        /// The new period.
        older_than: Ttl,
        /// The period in force.
        younger_than: Ttl,
    },
    /// The records of requests that are older than this.
    RequestsOlderThan(Ttl),
    /// The records of changes that are older than this.
    ChangesOlderThan(Ttl),
    /// The effect names all that there is to count.
    Named,
}

/// An amount of stored data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AffectedCount")]
pub struct Count {
    /// What was counted, in the plural.
    pub what: String,
    /// The amount.
    pub number: u64,
    /// False if counting took too long or met unreadable data, so that there may be more.
    pub is_complete: bool,
}

/// What is blocked in a region. Some changes are harmless unless they get round a block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActiveBlocks {
    /// True if a user or a service is blocked, or an account is disabled.
    pub has_subjects: bool,
    /// The numbers of the blocked clients.
    pub clients: BTreeSet<u32>,
    /// The numbers of the suspended borders.
    pub borders: BTreeSet<u32>,
}

impl IrreversibleChange {
    /// Returns all such changes from the configuration `old` to `new`, without counts.
    #[must_use]
    pub fn between(
        old: &CompiledConfig,
        new: &CompiledConfig,
        blocked: &ActiveBlocks,
    ) -> Vec<Self> {
        let mut changes = Vec::from_iter(region_issuer(old, new));
        for provider in
            old.policy.providers.values().filter(|provider| provider.iss == provider.issuer)
        {
            changes.extend(provider_changes(provider, old, new, blocked));
        }
        changes.extend(resources(&old.policy, &new.policy));
        changes.extend(pseudonymous_claims(&old.policy, &new.policy));
        changes.extend(borders(&old.policy, &new.policy, blocked));
        changes.extend(clients(&old.policy, &new.policy, blocked));
        changes.extend(audit(&old.settings.audit, &new.settings.audit));
        changes
    }

    /// Returns the entry for a change that ends the service of `stand_in`, which serves the users of `home`
    /// now. The configurations belong to any region.
    ///
    /// A rollback does not end that outage: the stand-in needs an approval and a copy again, and the home
    /// region, which must send the copy, may be lost.
    #[must_use]
    pub fn end_of_stand_in(
        old: &CompiledConfig,
        new: &CompiledConfig,
        home: &RegionId,
        stand_in: &RegionId,
    ) -> Option<Self> {
        let key = |config: &CompiledConfig| {
            let own = &config.policy.region;
            if own == home && config.policy.stand_ins.contains(stand_in) {
                Some(format!("region.stand_ins.{stand_in}"))
            } else if own == stand_in && config.homes.contains_key(home) {
                Some(format!("stand_in[{:?}]", home.as_str()))
            } else {
                None
            }
        };
        let removed = key(old).filter(|_| key(new).is_none())?;
        let effect = format!(
            "{stand_in} stands in for {home} now, and this ends that: no region serves the users of \
             {home} until it is back in service"
        );
        let advice = format!("bring {home} back first: `exequatur status` names the next step");
        Some(Self::new(removed, effect, AffectedData::Named).with_advice(advice))
    }

    /// Returns an entry for each service that begins to get the provider's ids in a region which has had
    /// another provider, or has read ids from another claim. `former` are the providers of all earlier revisions.
    ///
    /// The service may still have accounts under that provider's ids, also if no revision has given it
    /// those for a long time. Only its operators know, so this needs their consent and is not refused.
    #[must_use]
    pub fn after_former_providers(
        old: &RegionPolicy,
        new: &RegionPolicy,
        former: &[ProviderIdentity],
    ) -> Vec<Self> {
        // An issuer that has become an alias has the same users.
        let present = |provider: &ProviderIdentity| new.providers.get(provider.issuer.as_str());
        let advice = "first remove those ids from the service's accounts, or give it pseudonyms";
        let changes = new.new_readers_of_ids(old).filter_map(|resource| {
            let ids = resource.provider_subjects.as_ref()?;
            let others = former.iter().filter_map(|provider| {
                let issuer = &provider.issuer;
                let Some(current) = present(provider) else { return Some(format!("{issuer:?}")) };
                let is_in_use = |claim: &&String| {
                    current.profile.subject.iter().any(|at| at.as_str() == claim.as_str())
                };
                let first = provider.subject.first().filter(|claim| **claim != ids.claim);
                let claim = first.or_else(|| provider.subject.iter().find(|at| !is_in_use(at)))?;
                (current.issuer == ids.issuer).then(|| format!("{issuer:?} by the claim {claim:?}"))
            });
            let others: BTreeSet<String> = others.collect();
            if others.is_empty() {
                return None;
            }
            let effect = format!(
                "the region has had users of {} before. If the service still has accounts under their \
                 ids, a user who has the same id now opens another person's account",
                Vec::from_iter(others).join(" and ")
            );
            let key = format!("resource[{:?}]", resource.id);
            Some(Self::new(key, effect, AffectedData::Named).with_advice(advice))
        });
        changes.collect()
    }

    /// Returns the entry for a configuration that replaces one which cannot be read. Any of the
    /// changes may be among the differences.
    #[must_use]
    pub fn unknown() -> Self {
        let effect = "it cannot be read, so nothing shows that these files keep its issuers, \
            pseudonyms and audit periods";
        Self::new("the revision in force", effect, AffectedData::Named)
    }

    /// Returns whether the change is that users leave the region.
    #[must_use]
    pub fn gives_up_users(&self) -> bool {
        self.key.ends_with(HOME_RULE)
    }

    fn new(key: impl Into<String>, effect: impl Into<String>, data: AffectedData) -> Self {
        Self { key: key.into(), effect: effect.into(), advice: None, data, counts: Vec::new() }
    }

    fn with_advice(self, advice: impl Into<String>) -> Self {
        Self { advice: Some(advice.into()), ..self }
    }
}

fn region_issuer(old: &CompiledConfig, new: &CompiledConfig) -> Option<IrreversibleChange> {
    if old.description.profile.tiebreaker && !new.description.profile.tiebreaker {
        let effect =
            "once all regions have approved it, the region can never be a tiebreaker again";
        return Some(IrreversibleChange::new("region.tiebreaker", effect, AffectedData::Named));
    }
    let before = &old.description.profile.issuer;
    let after = &new.description.profile.issuer;
    (before != after).then(|| {
        let effect = format!(
            "tokens name {after:?} instead of {before:?}: services that know a user by `iss` and \
             `sub` see new users, and visitors from here get another `sub` in other regions"
        );
        IrreversibleChange::new("region.issuer", effect, AffectedData::Tokens)
    })
}

/// Compares what identifies the users of one issuer and tenant. Pseudonyms, the digests in
/// revocations and the names in audit records are all made of issuer, tenant and subject.
fn provider_changes(
    before: &Provider,
    old: &CompiledConfig,
    new: &CompiledConfig,
    blocked: &ActiveBlocks,
) -> Vec<IrreversibleChange> {
    let issuer = &before.issuer;
    let change = |key: &str, effect: String| {
        let data = AffectedData::Users {
            provider: before.name.clone(),
            tenant: before.tenant.clone(),
            issuers: std::iter::once(issuer).chain(&before.aliases).cloned().collect(),
        };
        IrreversibleChange::new(format!("provider[{:?}]{key}", before.name), effect, data)
    };
    let has_same_users =
        |other: &&Provider| other.issuer == *issuer && other.tenant == before.tenant;
    let Some(after) = new.policy.providers.get(issuer).filter(has_same_users) else {
        if is_given_back(before, old, new, blocked) {
            return Vec::new();
        }
        return vec![lost_issuer(before, &new.policy, change)];
    };
    let mut changes = Vec::new();
    for alias in &before.aliases {
        let effect = match new.policy.providers.get(alias) {
            Some(other) if has_same_users(&other) => continue,
            Some(other) => format!(
                "tokens of the alias {alias:?} count as those of {:?}, and no longer of {issuer:?}, \
                 so their users are new ones: {USERS_ARE_NEW}",
                other.issuer
            ),
            None => format!(
                "{alias:?} is no longer an alias of {issuer:?}. Logouts that it reports from now on \
                 are lost. If it comes back as an issuer of its own, its users are new ones: \
                 {USERS_ARE_NEW}"
            ),
        };
        changes.push(change(".issuer_aliases", effect));
    }
    let mut differs = |key: &str, is_different: bool, effect: String| {
        changes.extend(is_different.then(|| change(key, effect)));
    };
    let lost = format!("the logouts and events that {issuer:?} reports there from now on are lost");
    differs(
        ".logout_audience",
        !before.logout_audience.is_empty() && after.logout_audience.is_empty(),
        lost.clone(),
    );
    differs(".security_events", before.transmitter.is_some() && after.transmitter.is_none(), lost);
    // The ledger keeps a logout for as long as the settings at its arrival demand.
    let kept = before.lifetime_max.max(old.policy.issued_lifetime());
    let needed = after.lifetime_max.max(new.policy.issued_lifetime());
    differs(
        if after.lifetime_max > kept { ".lifetime_max" } else { " with client.refresh_for" },
        needed > kept && (before.reports_logouts() || before.user_api.is_some()),
        format!(
            "tokens or stored logins of {issuer:?} count for {needed}, but its logouts so far are kept \
             for only {kept}. Any that lives longer works again after its logout is forgotten"
        ),
    );
    let was = &before.profile;
    let is = &after.profile;
    // The first location with a value counts, so a further one at the end renames no user.
    differs(
        ".profile.subject",
        !is.subject.starts_with(&was.subject),
        format!(
            "the users of {issuer:?} are identified by {} instead of {}: {USERS_ARE_NEW}",
            locations(&is.subject),
            locations(&was.subject)
        ),
    );
    differs(
        ".profile.session",
        is.session != was.session,
        format!(
            "the sessions of {issuer:?} are identified by {} instead of {}: logouts and revoked \
             sessions no longer apply to their tokens",
            locations(&is.session),
            locations(&was.session)
        ),
    );
    // While the region refuses services, another mark only refuses or admits a token. But blocks of
    // services remain from before, and must still apply when the region accepts services again.
    let had_services = before.home.services != ServicesHome::Refuse;
    let has_services = after.home.services != ServicesHome::Refuse;
    let has_other_marks = is.service != was.service || is.person != was.person;
    differs(
        ".profile",
        has_other_marks && (had_services || has_services || blocked.has_subjects),
        format!(
            "other marks tell the people of {issuer:?} from its services. For those who change \
             sides, {USERS_ARE_NEW}"
        ),
    );
    differs(
        ".profile.client",
        ((had_services && has_services) || blocked.has_subjects)
            && !is.service_name().starts_with(was.service_name()),
        format!(
            "the services of {issuer:?} are named by {} instead of {}: their blocks no longer \
             apply, and they get another `sub`",
            locations(is.service_name()),
            locations(was.service_name())
        ),
    );
    differs(
        ".name",
        had_services && has_services && after.name != before.name,
        format!(
            "the services of {issuer:?} get another `sub`, which has the name {:?}",
            after.name
        ),
    );
    // A block belongs to the home region, and does not move with its subject.
    let is_served_here = |provider: &Provider| {
        provider.home.services == ServicesHome::Here
            || provider.home.services == ServicesHome::Region(old.policy.region.clone())
    };
    differs(
        ".home_region.services",
        blocked.has_subjects && is_served_here(before) && has_services && !is_served_here(after),
        format!(
            "the services of {issuer:?} move to another region, where their blocks do not apply"
        ),
    );
    let users = |config: &CompiledConfig| {
        let tenant = before.tenant.as_deref().unwrap_or_default();
        let mut all = served_users(config).into_iter();
        all.find(|(name, _)| name.replace("{tenant}", tenant) == *issuer).map(|(_, users)| users)
    };
    if let Some(present) = users(old) {
        let next = users(new);
        let staying = next.as_ref().and_then(|next| present.intersect(next));
        // Other claims may select the same users.
        let all_leave = staying.is_none() && next.is_none_or(|next| !next.diverges(&present));
        let blocks = "their blocks and disabled accounts do not apply in their next home region";
        let effect = if all_leave {
            format!(
                "every user of {issuer:?} loses this home, and is refused with `home_region_unknown` at \
                 once. If another region takes them, {blocks}"
            )
        } else {
            format!("users of {issuer:?} leave this region, and {blocks}")
        };
        let some_leave = staying.as_ref() != Some(&present);
        differs(HOME_RULE, all_leave || blocked.has_subjects && some_leave, effect);
    }
    changes
}

/// Returns the users that are served. Those who wait for approval have no accounts or blocks here.
fn served_users(config: &CompiledConfig) -> BTreeMap<String, Users> {
    config.federation.served_users(&config.policy.region, &config.description.profile)
}

/// Returns whether a provider goes whose users were never approved, and approved ones come back in their
/// place. That ends a lockout, and no user has had a token under the provider's name.
fn is_given_back(
    provider: &Provider,
    old: &CompiledConfig,
    new: &CompiledConfig,
    blocked: &ActiveBlocks,
) -> bool {
    let approved = old.federation.regions.get(&old.policy.region);
    let served = served_users(old);
    let issuer = &provider.declared_issuer;
    old.description.profile.users.contains_key(issuer)
        && !served.contains_key(issuer)
        && approved.is_some_and(|own| !own.profile.users.contains_key(issuer))
        && provider_beyond(&served_users(new), &served).is_some()
        && (provider.home.services == ServicesHome::Refuse || !blocked.has_subjects)
}

/// Describes an issuer and tenant that the new policy does not have.
fn lost_issuer(
    before: &Provider,
    new: &RegionPolicy,
    change: impl Fn(&str, String) -> IrreversibleChange,
) -> IrreversibleChange {
    let issuer = &before.issuer;
    let same_name = || new.providers.values().filter(|other| other.name == before.name);
    // The old issuer may have become an alias, also of a table with another name.
    let successor = new
        .providers
        .get(issuer)
        .or_else(|| same_name().find(|other| other.tenant == before.tenant));
    match successor {
        Some(after) if after.issuer == *issuer => {
            let effect = format!("the users of {issuer:?} get another tenant: {USERS_ARE_NEW}");
            change(".tenants", effect)
        }
        Some(after) => {
            let effect = format!(
                "the users of {issuer:?} become new users of {:?}: {USERS_ARE_NEW}",
                after.issuer
            );
            change(".issuer", effect).with_advice(format!(
                "if the provider has moved, keep {issuer:?} as `issuer`, and add {:?} to \
                 `issuer_aliases`",
                after.issuer
            ))
        }
        None => {
            let effect = format!(
                "{issuer:?} is no longer a provider. Logouts and disabled accounts that it reports \
                 from now on are lost. If its users come back under another issuer, {USERS_ARE_NEW}"
            );
            change(if same_name().next().is_some() { ".tenants" } else { "" }, effect)
        }
    }
}

fn locations(pointers: &[Pointer]) -> String {
    let quoted: Vec<String> = pointers.iter().map(|at| format!("{:?}", at.as_str())).collect();
    if quoted.is_empty() { "nothing".to_owned() } else { quoted.join(" or ") }
}

fn resources(old: &RegionPolicy, new: &RegionPolicy) -> Vec<IrreversibleChange> {
    let mut changes = Vec::new();
    for before in old.resources.values() {
        // A service that gets another `id` is recognised by its short name.
        let by_audience = || new.resource(before.audience.as_deref()?);
        let Some(after) = new.resource_by_id(&before.id).or_else(by_audience) else { continue };
        changes.extend(provider_subjects(before, after));
        if before.keeps_service_subject != after.keeps_service_subject {
            changes.push(IrreversibleChange::new(
                format!("resource[{:?}].service_subject", before.id),
                "the provider's service accounts get another `sub` at this service, which no longer \
                 finds what it stores for them",
                AffectedData::TokensFor(before.id.clone()),
            ));
        }
        // While `sub` is the provider's id, no account depends on the sector.
        if [before.subject, after.subject].contains(&SubjectForm::Provider) {
            continue;
        }
        let keys = [
            ("sector", before.sector != after.sector),
            ("subject", before.subject != after.subject),
        ];
        for (key, _) in keys.into_iter().filter(|(_, is_different)| *is_different) {
            changes.push(IrreversibleChange::new(
                format!("resource[{:?}].{key}", before.id),
                "every user gets another `sub` at this service, which no longer finds their accounts",
                AffectedData::TokensFor(before.id.clone()),
            ));
        }
    }
    changes
}

/// Describes that a service begins to get the provider's ids, or no longer has them as `sub`.
fn provider_subjects(before: &Resource, after: &Resource) -> Option<IrreversibleChange> {
    let change = |key: &str, effect: &str| {
        let data = AffectedData::TokensFor(before.id.clone());
        IrreversibleChange::new(format!("resource[{:?}].{key}", before.id), effect, data)
    };
    let has_claim = after.migration_end().is_some();
    match [before, after].map(|resource| resource.subject == SubjectForm::Provider) {
        [false, true] => Some(change(
            "subject",
            "every user's `sub` becomes the id at the provider. The service keeps the ids that it \
             learns, and no longer finds accounts that it stores under pseudonyms",
        )),
        [true, false] if has_claim => Some(change(
            "subject",
            "every user's `sub` becomes a pseudonym. A service that does not find its accounts by \
             `provider_sub` opens second ones",
        )),
        [true, false] => Some(
            change(
                "subject",
                "every user's `sub` becomes a pseudonym, so the service no longer finds their accounts",
            )
            .with_advice("set `provider_subject_until` and a `sector`, so that tokens have both names"),
        ),
        [false, false] if has_claim && before.provider_subjects.is_none() => Some(change(
            "provider_subject_until",
            "the service learns the provider's id behind the pseudonym of every user who gets a token",
        )),
        [false, false] | [true, true] => None,
    }
}

/// Finds pseudonyms that get other values. The name of the claim is an input of the HMAC too.
fn pseudonymous_claims(old: &RegionPolicy, new: &RegionPolicy) -> Vec<IrreversibleChange> {
    fn rules(policy: &RegionPolicy) -> impl Iterator<Item = &ClaimRule> {
        policy.rules.iter().filter(|rule| matches!(rule.action, ClaimAction::Pseudonymise(_)))
    }
    let is_same_provider =
        |a: &ClaimRule, b: &ClaimRule| a.provider.as_deref().is_none_or(|name| b.is_for(name));
    let keeps_values = |before: &ClaimRule, after: &ClaimRule| {
        before.to == after.to
            && before.action == after.action
            && before.selector == after.selector
            && after.from.starts_with(&before.from)
    };
    let is_replaced = |before: &&ClaimRule| {
        let mut added =
            rules(new).filter(|after| !rules(old).any(|rule| keeps_values(rule, after)));
        !rules(new).any(|after| keeps_values(before, after))
            && added.any(|after| {
                is_same_provider(before, after)
                    && (after.to == before.to || after.from == before.from)
            })
    };
    let change = |before: &ClaimRule| {
        IrreversibleChange::new(
            format!("the claim {:?}", before.to),
            "its pseudonyms get other values, so services no longer find what they store by them",
            AffectedData::TokensWithClaim(before.to.clone()),
        )
        .with_advice(
            "add a second rule with another `to`, and remove this one when no service needs it",
        )
    };
    rules(old).filter(is_replaced).map(change).collect()
}

fn borders(
    old: &RegionPolicy,
    new: &RegionPolicy,
    blocked: &ActiveBlocks,
) -> Vec<IrreversibleChange> {
    let mut changes = Vec::new();
    for (id, before) in &old.borders {
        let key = |name: &str| format!("border[{id:?}].{name}");
        if let Some(after) = new.borders.get(id) {
            if let (Destination::Server(was), Destination::Server(is)) = (&before.to, &after.to)
                && was != is
            {
                let effect = format!("every user has another `sub` at {is:?} than at {was:?}");
                changes.push(IrreversibleChange::new(
                    key("to"),
                    effect,
                    AffectedData::TokensFor(was.clone()),
                ));
            }
            continue;
        }
        let mut added = new.borders.values().filter(|rule| !old.borders.contains_key(&rule.id));
        if blocked.borders.contains(&before.number())
            && let Some(after) = added.find(|rule| rule.to == before.to)
        {
            let effect = format!(
                "the rule is suspended, but {:?}, which replaces it, is not: data crosses again",
                after.id
            );
            changes.push(
                IrreversibleChange::new(key("id"), effect, AffectedData::Named)
                    .with_advice("keep the id"),
            );
        }
    }
    changes
}

fn clients(
    old: &RegionPolicy,
    new: &RegionPolicy,
    blocked: &ActiveBlocks,
) -> Vec<IrreversibleChange> {
    let removed: Vec<_> = old.clients.keys().filter(|id| !new.clients.contains_key(*id)).collect();
    let mut changes = Vec::new();
    // Removing a client is routine, and the answer to a stolen secret, so a watch must be able to do
    // it. Losing most of them at once is what a file looks like that was cut off while it was written.
    if removed.len() * 2 > old.clients.len() {
        let effect = format!(
            "this removes {} of the {} clients. Their tokens and stored logins end, and their \
             credentials come back only with --restore-credentials",
            removed.len(),
            old.clients.len()
        );
        let data = AffectedData::TokensOfClients(removed.iter().map(ToString::to_string).collect());
        changes.push(
            IrreversibleChange::new("client", effect, data)
                .with_advice("check that the file is complete"),
        );
    }
    if let Some(added) = new.clients.keys().find(|id| !old.clients.contains_key(*id)) {
        for id in removed.iter().filter(|id| blocked.clients.contains(&id.number())) {
            let effect = format!(
                "the client is blocked, but a block belongs to an id: if {:?} is the same program, \
                 it gets tokens again",
                added.as_str()
            );
            let key = format!("client[{:?}].id", id.as_str());
            changes.push(
                IrreversibleChange::new(key, effect, AffectedData::Named)
                    .with_advice("keep the id"),
            );
        }
    }
    changes
}

fn audit(old: &Audit, new: &Audit) -> Vec<IrreversibleChange> {
    let mut changes = Vec::new();
    let mut shortens = |key: &str, before: Ttl, after: Ttl, effect: &str, data: AffectedData| {
        if after < before {
            let effect = format!(
                "the period becomes shorter, {} instead of {}: {effect}",
                period_text(after),
                period_text(before)
            );
            changes.push(IrreversibleChange::new(key, effect, data));
        }
    };
    let parts = |older_than, younger_than| AffectedData::PersonalParts { older_than, younger_than };
    let erased = "older personal parts are erased within an hour";
    shortens("audit.keep", old.keep, new.keep, erased, parts(new.keep, old.keep));
    let deleted = "older records are deleted within an hour";
    let requests = AffectedData::RequestsOlderThan(new.requests);
    shortens("audit.records.requests", old.requests, new.requests, deleted, requests);
    let of_changes = AffectedData::ChangesOlderThan(new.changes);
    shortens("audit.records.changes", old.changes, new.changes, deleted, of_changes);
    let [before, after] = [old, new].map(|audit| audit.minimum.unwrap_or_default());
    let on_request = "older personal parts can be erased on request";
    shortens("audit.minimum", before, after, on_request, parts(after, before));

    // Another archive of records gets all that the database still has before anything is deleted.
    let has_records = |audit: &Audit| {
        audit.archives.iter().any(|archive| archive.content == ArchiveContent::Records)
    };
    if has_records(old) && !has_records(new) {
        changes.push(IrreversibleChange::new(
            "audit.archive",
            "no archive gets records any more, so records are deleted after their period without a copy",
            AffectedData::RequestsOlderThan(new.requests),
        ));
    }
    changes
}

#[cfg(test)]
#[path = "irreversible_test.rs"]
mod tests;
