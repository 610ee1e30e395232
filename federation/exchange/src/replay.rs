//! Decides recorded tokens again by another version of a region's rules.
//!
//! A record contains the client, the target, the names of the claims, the scopes and the time, and
//! no value of a claim. So a replay knows which claims the target would gain or lose, which scopes
//! it would lose, and whether the token would end earlier. It applies the conditions that read only
//! these facts. It names the [others](PolicyReplay::skipped), and the
//! [keys](PolicyReplay::unjudged) whose change it cannot judge. Refused requests cannot be decided
//! again, because their records do not say what they asked for.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_policy::{
    claims::RegionalClaims,
    client::{Client, ClientId},
    conditions::{Conditions, Effect, Facts, LoginFacts, Principal, RequestedTarget},
    region_policy::{RegionPolicy, Resource},
    residency::{ClaimAction, ClaimRule, TransferRule},
};
use serde::Deserialize;

use crate::comparison::{Change, VersionDifference, scopes_beyond};

/// The facts that a record contains. Conditions that read others are skipped.
const RECORDED: [&str; 8] =
    ["client", "hour", "minute", "purpose", "scopes", "time", "unix", "weekday"];

/// The record of a token, as far as a replay reads it.
#[derive(Clone, Debug, Deserialize)]
pub struct RecordedToken {
    /// The time of the record.
    at: UnixTime,
    /// The id of the request.
    #[serde(default)]
    pub request_id: Option<String>,
    client: String,
    resource: String,
    scope: String,
    #[serde(default)]
    parent_sha256: Option<String>,
    /// The token that a service has exchanged for this one.
    #[serde(default)]
    parent_token_id: Option<String>,
    #[serde(default)]
    upstream: Option<String>,
    #[serde(default)]
    service: bool,
    #[serde(default)]
    border: Option<RecordedBorder>,
    claims: Vec<String>,
    expires: UnixTime,
}

#[derive(Clone, Debug, Deserialize)]
struct RecordedBorder {
    #[serde(default)]
    rule: Option<String>,
    purpose: String,
}

/// The kind of a record.
#[derive(Deserialize)]
struct Kind<'r> {
    #[serde(borrow)]
    event: &'r str,
}

/// Two versions of the rules, prepared for many records.
#[derive(Debug)]
pub struct PolicyReplay<'p> {
    old: &'p RegionPolicy,
    new: &'p RegionPolicy,
    conditions: Conditions,
    skipped: Vec<String>,
    /// The claims that the new version releases differently, by upstream.
    altered: BTreeSet<(Option<String>, String)>,
}

/// What a version permits for a recorded request.
struct Permitted<'p> {
    claims: BTreeSet<&'p str>,
    scopes: &'p [String],
    lifetime: Ttl,
}

impl RecordedToken {
    /// Reads the public part of a record. Returns `None` if it is not that of a token.
    ///
    /// # Errors
    /// The record was written by another version of the program.
    pub fn read(record: &[u8]) -> Result<Option<Self>, serde_json::Error> {
        let Kind { event } = serde_json::from_slice(record)?;
        if event != "token_authorized" {
            return Ok(None);
        }
        serde_json::from_slice(record).map(Some)
    }
}

impl<'p> PolicyReplay<'p> {
    /// Prepares a replay. `old` is the version that decided the records.
    #[must_use]
    pub fn new(old: &'p RegionPolicy, new: &'p RegionPolicy) -> Self {
        let (conditions, skipped) = new.conditions.reading_only(&RECORDED);
        let by_claim = |policy: &RegionPolicy| -> BTreeMap<(Option<String>, String), String> {
            let releasing = policy.rules.iter().filter(|rule| rule.action != ClaimAction::Drop);
            let key = |rule: &ClaimRule| (rule.upstream.clone(), rule.to.clone());
            releasing.map(|rule| (key(rule), meaning(rule))).collect()
        };
        let (had, has) = (by_claim(old), by_claim(new));
        let is_other = |(key, now): &(_, String)| had.get(key).is_some_and(|old| old != now);
        let altered = has.into_iter().filter(is_other).map(|(key, _)| key).collect();
        Self { old, new, conditions, skipped, altered }
    }

    /// Returns the names of the conditions that a record is not sufficient for.
    #[must_use]
    pub fn skipped(&self) -> &[String] {
        &self.skipped
    }

    /// Returns the changed keys of services, transfers and imports that a record is not sufficient
    /// for. It lacks the login, the client's key and the requested scopes, for example.
    #[must_use]
    pub fn unjudged(&self) -> Vec<String> {
        let (old, new) = (self.old, self.new);
        let mut found = Vec::new();
        for (id, had) in &old.resources {
            let Some(has) = new.resources.get(id) else { continue };
            let is_longer =
                has.ttl.unwrap_or(new.access_token_ttl) > had.ttl.unwrap_or(old.access_token_ttl);
            let keys = unjudged_of_resource(had, has).chain(is_longer.then_some("ttl"));
            found.extend(keys.map(|key| format!("`{key}` of {id}")));
        }
        for (id, had) in &old.transfers {
            let Some(has) = new.transfers.get(id) else { continue };
            let keys = unjudged_of_transfer(had, has);
            found.extend(keys.map(|key| format!("`{key}` of the transfer `{id}`")));
        }
        let imports = old.imports.iter().filter(|(from, had)| new.imports.get(*from) != Some(*had));
        found.extend(imports.map(|(from, _)| format!("the import from `{from}`")));
        found
    }

    /// Returns what the new version would decide differently.
    #[must_use]
    pub fn decide(&self, token: &RecordedToken) -> Vec<VersionDifference> {
        let changes = match (permitted(self.old, token), permitted(self.new, token)) {
            (_, Err(why)) => vec![Change::Refused(why)],
            (old, Ok(new)) => self.between(token, old.ok().as_ref(), &new),
        };
        let difference = |change| VersionDifference {
            client: token.client.clone(),
            target: token.resource.clone(),
            change,
        };
        changes.into_iter().map(difference).collect()
    }

    fn between(
        &self,
        token: &RecordedToken,
        old: Option<&Permitted<'_>>,
        new: &Permitted<'_>,
    ) -> Vec<Change> {
        let mut scope = token.scope.clone();
        let mut latest = token.at.plus(new.lifetime).min(token.expires);
        match self.restricted(token) {
            Err(why) => return vec![Change::Refused(why)],
            Ok(effects) => {
                for Effect { lifetime, dropped, .. } in effects {
                    latest = lifetime.map_or(latest, |ttl| latest.min(token.at.plus(ttl)));
                    let left = scope.split(' ').filter(|scope| !dropped.contains(*scope));
                    scope = left.collect::<Vec<_>>().join(" ");
                }
            }
        }
        let known = scope.split(' ').filter(|scope| new.scopes.iter().any(|known| known == scope));
        let known = known.filter(|scope| !self.is_given_less(token, scope));
        let scope = known.collect::<Vec<_>>().join(" ");
        if scope.is_empty() && !token.scope.is_empty() {
            return vec![Change::Refused("no scope is left".to_owned())];
        }
        let mut changes = scopes_beyond(&token.scope, &scope, Change::ScopeRemoved);
        for claim in &token.claims {
            if !new.claims.contains(claim.as_str()) {
                changes.push(Change::Withheld(claim.clone()));
            } else if [None, token.upstream.clone()]
                .into_iter()
                .any(|upstream| self.altered.contains(&(upstream, claim.clone())))
            {
                changes.push(Change::Altered(claim.clone()));
            }
        }
        // A claim that the old version released too was missing in the person's token.
        let had = |claim: &&&str| old.is_some_and(|old| old.claims.contains(**claim));
        let released = new.claims.iter().filter(|claim| !had(claim));
        changes.extend(released.map(|claim| Change::Released((*claim).to_owned())));
        if latest < token.expires {
            changes.push(Change::Shorter);
        }
        changes
    }

    /// Returns whether a service that the client represents gets a scope of its target for fewer of
    /// its own scopes than before. The record does not say which ones the exchanged token had.
    fn is_given_less(&self, token: &RecordedToken, scope: &str) -> bool {
        let rule = token.border.as_ref().and_then(|border| border.rule.as_ref());
        let rule = rule.and_then(|id| self.old.transfers.get(id));
        let target = rule.map_or(token.resource.as_str(), |rule| rule.to.as_str());
        let gives = |policy: &RegionPolicy, caller: &Resource, had: &str| {
            let calls = policy.resources.get(&caller.id).map(|caller| &caller.calls);
            let call = calls.into_iter().flatten().find(|call| call.to.as_str() == target);
            let given = call.and_then(|call| call.given(had)).unwrap_or_default();
            given.iter().any(|name| name == scope)
        };
        let client = ClientId::new(&token.client);
        let mut callers = self.old.resources.values().filter(|of| of.exchange_as.contains(&client));
        let is_less = |caller: &Resource, had: &str| {
            gives(self.old, caller, had) && !gives(self.new, caller, had)
        };
        token.parent_token_id.is_some()
            && callers.any(|caller| caller.scopes.iter().any(|had| is_less(caller, had)))
    }

    /// Returns the effects of the conditions that apply, or the reason of a refusal.
    fn restricted(&self, token: &RecordedToken) -> Result<Vec<&Effect>, String> {
        let border = token.border.as_ref();
        let rule = border.and_then(|border| self.new.transfers.get(border.rule.as_ref()?));
        let facts = Facts {
            principal: match (&token.parent_sha256, &token.parent_token_id) {
                (None, None) => Principal::Client(&token.client),
                (Some(_), _) | (None, Some(_)) if token.service => Principal::Workload,
                (Some(_), _) | (None, Some(_)) => Principal::Person,
            },
            claims: &RegionalClaims::default(),
            client: &token.client,
            target: match rule {
                Some(rule) => RequestedTarget::Destination(rule.to.as_str()),
                None => RequestedTarget::Resource(&token.resource),
            },
            scope: &token.scope,
            purpose: border.map(|border| border.purpose.as_str()),
            authentication: LoginFacts::default(),
            now: token.at,
            network: None,
            view_age: None,
        };
        let applying = self.conditions.applying(&facts).map_err(|fault| fault.to_string())?;
        if let Some(policy) = applying.iter().find(|policy| policy.effect.refuses()) {
            return Err(format!("the policy `{}` refuses the request", policy.name));
        }
        Ok(applying.into_iter().map(|policy| &policy.effect).collect())
    }
}

/// Returns what a version permits for the client and the target of a record.
fn permitted<'p>(policy: &'p RegionPolicy, token: &RecordedToken) -> Result<Permitted<'p>, String> {
    let client = policy.clients.get(&ClientId::new(&token.client));
    let client = client.ok_or("the region has no such client")?;
    let rule = token.border.as_ref().and_then(|border| border.rule.as_ref());
    let (listed, scopes, lifetime) = match rule {
        Some(id) => {
            let rule = policy.transfers.get(id).filter(|_| client.transfers.contains(id));
            let rule = rule.ok_or_else(|| format!("the client has no transfer `{id}`"))?;
            (&rule.claims, rule.scopes.as_slice(), rule.limits.ttl)
        }
        None => {
            let resource = policy.resources.get(&token.resource);
            let resource = resource.filter(|resource| match token.parent_token_id {
                Some(_) => is_called(policy, client, resource),
                None => client.resources.contains(&resource.id),
            });
            let resource = resource.ok_or("the client has no such service")?;
            let lifetime = resource.ttl.unwrap_or(policy.access_token_ttl);
            (&resource.claims, resource.scopes.as_slice(), lifetime)
        }
    };
    let is_released = |claim: &&String| match &token.upstream {
        Some(upstream) => policy.rules.iter().any(|rule| {
            rule.to == **claim && rule.action != ClaimAction::Drop && rule.is_for(upstream)
        }),
        None => policy.imports.values().any(|import| import.claims.contains(*claim)),
    };
    let claims = listed.iter().filter(is_released).map(String::as_str).collect();
    Ok(Permitted { claims, scopes, lifetime })
}

/// Returns the changed keys of a service that a replay cannot judge.
fn unjudged_of_resource(had: &Resource, has: &Resource) -> impl Iterator<Item = &'static str> {
    changed([
        ("acr", had.acr != has.acr),
        ("algorithm", had.algorithm != has.algorithm),
        ("audience", had.audience != has.audience),
        ("auth_age_max", had.auth_age_max != has.auth_age_max),
        ("authorization_details", had.details != has.details),
        ("calls", adds(&had.calls, &has.calls)),
        ("max_staleness", had.freshness.max_staleness != has.freshness.max_staleness),
        ("on_stale", had.freshness.on_stale != has.freshness.on_stale),
        (
            "require_sender_constraint",
            had.require_sender_constraint != has.require_sender_constraint,
        ),
        ("scopes", adds(&had.scopes, &has.scopes)),
        ("sector", had.sector != has.sector),
        ("subject", had.subject != has.subject),
        ("tenant", had.tenant != has.tenant),
        ("token", had.form != has.form),
        ("typ", had.typ != has.typ),
    ])
}

/// Returns the changed keys of a transfer that a replay cannot judge.
fn unjudged_of_transfer(
    had: &TransferRule,
    has: &TransferRule,
) -> impl Iterator<Item = &'static str> {
    changed([
        ("clients", had.clients != has.clients),
        ("limits.acr", had.limits.acr != has.limits.acr),
        ("limits.expires", had.limits.expires != has.limits.expires),
        ("limits.ttl", had.limits.ttl != has.limits.ttl),
        ("onward", had.onward != has.onward),
        ("purposes", had.purposes != has.purposes),
        ("scopes", adds(&had.scopes, &has.scopes)),
        ("to", had.to != has.to),
    ])
}

fn changed<const N: usize>(keys: [(&'static str, bool); N]) -> impl Iterator<Item = &'static str> {
    keys.into_iter().filter_map(|(key, is_changed)| is_changed.then_some(key))
}

fn adds<T: PartialEq>(had: &[T], has: &[T]) -> bool {
    has.iter().any(|item| !had.contains(item))
}

/// Returns whether a service that the client represents may call this one.
fn is_called(policy: &RegionPolicy, client: &Client, resource: &Resource) -> bool {
    let mut callers = policy.resources.values().filter(|of| of.exchange_as.contains(&client.id));
    callers.any(|caller| caller.calls.iter().any(|call| call.to.as_str() == resource.id))
}

/// Describes what a rule releases, so that two versions of it can be compared.
fn meaning(rule: &ClaimRule) -> String {
    let ClaimRule { from, when, selector, bounds, action, required, .. } = rule;
    format!("{from:?} {when:?} {selector:?} {bounds:?} {action:?} {required}")
}

#[cfg(test)]
mod tests {
    use exequatur_policy::config::{SourceFile, compile};
    use serde_json::{Value, json};

    use super::*;

    const FEDERATION: &str = include_str!("../../../region-configs/federation.toml");
    const REGION: &str = include_str!("../../../region-configs/eu-central.toml");
    const JWKS: &str = include_str!("../../../region-configs/clients/orders-api.jwks");

    fn policy(region: &str) -> RegionPolicy {
        let source = |text: &str| SourceFile { name: "x.toml".to_owned(), text: text.to_owned() };
        let read = |_: &str| Ok(JWKS.as_bytes().to_vec());
        compile(&source(region), &source(FEDERATION), &read).unwrap().policy
    }

    fn record(change: &Value) -> RecordedToken {
        // 2026-06-21T00:00:00Z, a Sunday.
        let mut record = json!({
            "at": 1_782_000_000, "request_id": "r1", "event": "token_authorized",
            "client": "orders-gateway", "resource": "https://api.eu.example/orders",
            "scope": "orders:read orders:write", "parent_sha256": "x", "upstream": "global",
            "claims": ["roles", "age_over_18"], "expires": 1_782_000_300,
        });
        for (name, value) in change.as_object().unwrap() {
            record[name] = value.clone();
        }
        RecordedToken::read(record.to_string().as_bytes()).unwrap().unwrap()
    }

    fn replayed(new: &str, change: &Value) -> Vec<Change> {
        let (old, new) = (policy(REGION), policy(new));
        let found = PolicyReplay::new(&old, &new).decide(&record(change));
        found.into_iter().map(|difference| difference.change).collect()
    }

    fn edited(from: &str, to: &str) -> String {
        assert!(REGION.contains(from), "{from}");
        REGION.replacen(from, to, 1)
    }

    #[test]
    fn the_same_rules_decide_the_same() {
        assert_eq!(replayed(REGION, &json!({})), []);
    }

    #[test]
    fn changes_of_claims_scopes_and_services_are_found() {
        let claims = "\"roles\", \"email_domain\", \"age_over_18\", \"employee\"";
        let fewer = edited(claims, "\"roles\", \"email_domain\", \"employee\"");
        assert_eq!(replayed(&fewer, &json!({})), [Change::Withheld("age_over_18".to_owned())]);
        let other = edited("years = 18", "years = 16");
        assert_eq!(replayed(&other, &json!({})), [Change::Altered("age_over_18".to_owned())]);
        let scopes = edited("\"orders:read\", \"orders:write\"", "\"orders:read\"");
        let removed = Change::ScopeRemoved("orders:write".to_owned());
        assert_eq!(replayed(&scopes, &json!({})), [removed]);
        let gone = json!({"client": "unknown"});
        assert!(matches!(replayed(REGION, &gone).as_slice(), [Change::Refused(_)]));
    }

    #[test]
    fn a_call_between_services_is_decided_by_the_calls() {
        let ledger = "https://api.eu.example/ledger";
        let line = "introspect_as = [\"orders-api\"]\n";
        let calls = format!("exchange_as = [\"orders-api\"]\ncalls = [{{ to = \"{ledger}\" }}]\n");
        let service = format!("\n[[resource]]\nid = \"{ledger}\"\n");
        let permitted = edited(line, &format!("{line}{calls}")) + &service;
        let record = record(&json!({
            "client": "orders-api", "resource": ledger, "scope": "", "claims": [],
            "parent_sha256": null, "parent_token_id": "t", "expires": 1_782_000_010,
        }));
        let (old, new) = (policy(&permitted), policy(&format!("{REGION}{service}")));
        assert_eq!(PolicyReplay::new(&old, &old).decide(&record), []);
        let found = PolicyReplay::new(&old, &new).decide(&record);
        assert!(
            matches!(&found[..], [VersionDifference { change: Change::Refused(_), .. }]),
            "{found:?}"
        );
    }

    #[test]
    fn a_scope_that_fewer_scopes_of_the_caller_give_is_found() {
        let ledger = "https://api.eu.example/ledger";
        let line = "introspect_as = [\"orders-api\"]\n";
        let giving = |scopes: &str| {
            let calls = format!(
                "exchange_as = [\"orders-api\"]\ncalls = [{{ to = \"{ledger}\", scopes = {{ \
                 \"orders:read\" = [\"read\"], \"orders:write\" = [{scopes}] }} }}]\n"
            );
            let service =
                format!("\n[[resource]]\nid = \"{ledger}\"\nscopes = [\"read\", \"write\"]\n");
            policy(&(edited(line, &format!("{line}{calls}")) + &service))
        };
        let record = record(&json!({
            "client": "orders-api", "resource": ledger, "scope": "read write", "claims": [],
            "parent_sha256": null, "parent_token_id": "t", "expires": 1_782_000_010,
        }));
        let (old, new) = (giving("\"read\", \"write\""), giving("\"write\""));
        assert_eq!(PolicyReplay::new(&old, &old).decide(&record), []);
        let found = PolicyReplay::new(&old, &new).decide(&record);
        let changes: Vec<Change> = found.into_iter().map(|difference| difference.change).collect();
        assert_eq!(changes, [Change::ScopeRemoved("read".to_owned())]);
    }

    #[test]
    fn conditions_on_recorded_facts_are_applied_and_others_are_named() {
        let conditions = "\n[[condition]]\nid = \"c\"\npolicies = '''\n\
            @id(\"sunday\") forbid (principal, action, resource)\n\
            when { context.time.weekday == 7 };\n\
            @id(\"vpn\") forbid (principal, action, resource)\n\
            unless { context.network.isInRange(ip(\"10.0.0.0/8\")) };\n\
            @id(\"mfa\") @acr(\"urn:example:mfa\") forbid (principal, action, resource);\n'''\n";
        let new = format!("{REGION}{conditions}");
        let found = replayed(&new, &json!({}));
        let why = "the policy `c/sunday` refuses the request".to_owned();
        assert_eq!(found, [Change::Refused(why)]);
        assert_eq!(replayed(&new, &json!({"at": 1_782_086_400, "expires": 1_782_086_700})), []);
        let (old, new) = (policy(REGION), policy(&new));
        assert_eq!(PolicyReplay::new(&old, &new).skipped(), ["c/vpn", "c/mfa"]);
    }

    #[test]
    fn changed_keys_that_no_record_is_sufficient_for_are_named() {
        let (old, orders) = (policy(REGION), "https://api.eu.example/orders");
        assert_eq!(PolicyReplay::new(&old, &old).unjudged(), Vec::<String>::new());
        let mut new = policy(REGION);
        let service = new.resources.get_mut(orders).unwrap();
        service.acr = Some("urn:example:other".to_owned());
        service.auth_age_max = Some(Ttl::from_seconds(7));
        service.require_sender_constraint = !service.require_sender_constraint;
        service.scopes.push("orders:other".to_owned());
        service.ttl = Some(Ttl::from_seconds(3_600));
        let keys = ["acr", "auth_age_max", "require_sender_constraint", "scopes", "ttl"];
        let named = keys.map(|key| format!("`{key}` of {orders}"));
        assert_eq!(PolicyReplay::new(&old, &new).unjudged(), named);
        // A replay finds fewer scopes and a shorter lifetime.
        assert_eq!(PolicyReplay::new(&new, &old).unjudged(), named[..3]);
    }

    #[test]
    fn a_condition_can_be_about_people_or_services() {
        let condition = "\n[[condition]]\nid = \"c\"\npolicies = '''\n\
            forbid (principal is Workload, action, resource);\n'''\n";
        let new = format!("{REGION}{condition}");
        assert_eq!(replayed(&new, &json!({})), []);
        let why = "the policy `c/1` refuses the request".to_owned();
        assert_eq!(replayed(&new, &json!({"service": true})), [Change::Refused(why)]);
    }

    #[test]
    fn other_records_are_left_out() {
        let other = br#"{"at":1,"request_id":null,"event":"node_started","version":"0.1.0"}"#;
        assert!(RecordedToken::read(other).unwrap().is_none());
        assert!(RecordedToken::read(b"{").is_err());
    }
}
