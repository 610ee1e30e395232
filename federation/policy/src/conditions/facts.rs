//! The facts of a request, and their form in Cedar.

use std::{fmt, net::IpAddr, str::FromStr};

use cedar_policy::{
    Context, Entities, Entity, EntityId, EntityTypeName, EntityUid, Request, RestrictedExpression,
};
use exequatur_core::time::UnixTime;
use exequatur_verify::jose::sha256;
use serde_json::Value;

use super::{Vocabulary, reads::Reads};
use crate::claims::RegionalClaims;

/// The id of every subject. Policies know attributes, and never who a person is.
const SUBJECT: &str = "subject";

/// The address from which a client connects. It is never logged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CallerAddress(pub(super) IpAddr);

/// The facts that conditions see.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The kind of the token's subject.
    pub principal: Principal<'a>,
    /// The claims that the region releases about the subject, whether the target gets them or not.
    pub claims: &'a RegionalClaims,
    /// The client that requests the token.
    pub client: &'a str,
    /// The target of the token.
    pub target: RequestedTarget<'a>,
    /// The scopes that the token would have, separated by spaces.
    pub scope: &'a str,
    /// The purpose of the transfer, if there is one.
    pub purpose: Option<&'a str>,
    /// The subject's login.
    pub authentication: Authentication<'a>,
    /// The time of the request.
    pub now: UnixTime,
    /// The address from which the client connects; `None` if it is unknown.
    pub network: Option<CallerAddress>,
    /// The age of the revocation view in seconds; `None` if it is unknown.
    pub view_age: Option<u64>,
}

/// The kind of a token's subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Principal<'a> {
    /// A client of the region, by its id. Another client may request the token for it.
    Client(&'a str),
    /// A person.
    Person,
    /// A service that presents a token of its provider.
    Workload,
}

/// The target of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestedTarget<'a> {
    /// The destination of a transfer: a region, or a server outside the federation.
    Destination(&'a str),
    /// A service of this region.
    Resource(&'a str),
}

/// The known facts about a login.
#[derive(Clone, Copy, Debug, Default)]
pub struct Authentication<'a> {
    /// The context class (`acr`).
    pub class: Option<&'a str>,
    /// The age in seconds (`auth_time`).
    pub age: Option<u64>,
    /// The methods (`amr`). Border grants do not contain them.
    pub methods: Option<&'a [String]>,
}

/// The names of the schema, parsed once.
#[derive(Clone, Debug)]
pub(super) struct Names {
    class: EntityTypeName,
    client: EntityTypeName,
    destination: EntityTypeName,
    purpose: EntityTypeName,
    resource: EntityTypeName,
    scope: EntityTypeName,
    person: EntityUid,
    workload: EntityUid,
    issue: EntityUid,
}

/// The part of a request's facts that a set of policies reads. The result depends on nothing else.
pub(super) struct ReadFacts<'a> {
    /// The facts, with the same value in place of each that is not read. `claims` is complete.
    facts: Facts<'a>,
    reads: &'a Reads,
}

impl<'a> ReadFacts<'a> {
    pub(super) fn new(facts: &Facts<'a>, reads: &'a Reads) -> Self {
        let text = |name, text| if reads.contains(name) { text } else { "" };
        let (Authentication { class, age, methods }, now) =
            (facts.authentication, facts.now.seconds());
        let has_login = reads.contains("authentication");
        let facts = Facts {
            client: text("client", facts.client),
            scope: text("scopes", facts.scope),
            purpose: facts.purpose.filter(|_| reads.contains("purpose")),
            authentication: Authentication {
                class: class.filter(|_| has_login),
                age: age.filter(|_| reads.has_login_age()),
                methods: methods.filter(|_| has_login),
            },
            now: UnixTime::from_seconds(reads.time_step().map_or(0, |step| now - now % step)),
            network: facts.network.filter(|_| reads.contains("network")),
            view_age: facts.view_age.filter(|_| reads.contains("view_age")),
            ..*facts
        };
        Self { facts, reads }
    }

    fn claims(&self) -> impl Iterator<Item = (&'a String, &'a Value)> {
        self.facts.claims.members().iter().filter(|(name, _)| self.reads.contains(name))
    }

    /// Returns a digest that is equal only for equal facts. `None` never occurs.
    pub(super) fn digest(&self) -> Option<[u8; 32]> {
        let Facts {
            principal,
            claims: _,
            client,
            target,
            scope,
            purpose,
            authentication: Authentication { class, age, methods },
            now,
            network,
            view_age,
        } = self.facts;
        let principal = match principal {
            Principal::Client(id) => ("client", id),
            Principal::Person => ("person", ""),
            Principal::Workload => ("workload", ""),
        };
        let target = match target {
            RequestedTarget::Destination(name) => ("destination", name),
            RequestedTarget::Resource(id) => ("resource", id),
        };
        let claims: Vec<_> = self.claims().collect();
        let (login, network) = ((class, age, methods), network.map(|address| address.0));
        let all =
            (principal, claims, client, target, scope, purpose, login, now, network, view_age);
        serde_json::to_vec(&all).ok().map(|text| sha256(&text))
    }
}

impl CallerAddress {
    /// Creates the address. An IPv4 address that is written as an IPv6 address becomes an IPv4
    /// address again.
    #[must_use]
    pub const fn new(address: IpAddr) -> Self {
        Self(address.to_canonical())
    }
}

impl fmt::Debug for CallerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CallerAddress(redacted)")
    }
}

impl Names {
    /// Returns the names; `None` never occurs, because they are constants.
    pub(super) fn new() -> Option<Self> {
        let kind = |name: &str| EntityTypeName::from_str(name).ok();
        let uid = |name: &str, id: &str| Some(entity(&kind(name)?, id));
        Some(Self {
            class: kind("Class")?,
            client: kind("Client")?,
            destination: kind("Destination")?,
            purpose: kind("Purpose")?,
            resource: kind("Resource")?,
            scope: kind("Scope")?,
            person: uid("Person", SUBJECT)?,
            workload: uid("Workload", SUBJECT)?,
            issue: uid("Action", "issue")?,
        })
    }

    /// Returns whether an entity is a single person or workload.
    pub(super) fn is_subject(entity: &EntityUid) -> bool {
        ["Person", "Workload"].contains(&entity.type_name().basename())
    }

    /// Converts facts to a request. Returns `None` if they have no form in Cedar.
    pub(super) fn request(
        &self,
        read: &ReadFacts<'_>,
        vocabulary: &Vocabulary,
    ) -> Option<(Request, Entities)> {
        let ReadFacts { facts, reads } = read;
        let principal = match facts.principal {
            Principal::Client(id) => entity(&self.client, id),
            Principal::Person => self.person.clone(),
            Principal::Workload => self.workload.clone(),
        };
        let resource = match facts.target {
            RequestedTarget::Destination(name) => entity(&self.destination, name),
            RequestedTarget::Resource(id) => entity(&self.resource, id),
        };
        let known = read.claims().filter_map(|(name, value)| {
            let of = vocabulary.attributes.get(name)?;
            Some(of.read(value).map(|value| (name.clone(), value)))
        });
        // A value of another type must not count as missing, because policies may permit that.
        let attributes: Vec<_> = known.collect::<Option<_>>()?;
        let subject = Entity::new_with_tags(principal.clone(), attributes, [], []).ok()?;
        let entities = Entities::from_entities([subject], None).ok()?;
        let context = self.context(facts, reads)?;
        let request = Request::new(principal, self.issue.clone(), resource, context, None).ok()?;
        Some((request, entities))
    }

    fn context(&self, facts: &Facts<'_>, reads: &Reads) -> Option<Context> {
        let of = |kind: &EntityTypeName, id: &str| {
            RestrictedExpression::new_entity_uid(entity(kind, id))
        };
        let mut members = Vec::with_capacity(7);
        let mut add = |name: &str, value: &dyn Fn() -> Option<RestrictedExpression>| {
            if reads.contains(name)
                && let Some(value) = value()
            {
                members.push((name.to_owned(), value));
            }
        };
        add("authentication", &|| self.authentication(&facts.authentication));
        add("client", &|| Some(of(&self.client, facts.client)));
        add("network", &|| facts.network.map(|of| RestrictedExpression::new_ip(of.0.to_string())));
        add("purpose", &|| facts.purpose.map(|purpose| of(&self.purpose, purpose)));
        add("scopes", &|| {
            let scopes = facts.scope.split(' ').filter(|scope| !scope.is_empty());
            Some(RestrictedExpression::new_set(scopes.map(|scope| of(&self.scope, scope))))
        });
        add("time", &|| time(facts.now));
        add("view_age", &|| facts.view_age.and_then(long));
        Context::from_pairs(members).ok()
    }

    fn authentication(&self, login: &Authentication<'_>) -> Option<RestrictedExpression> {
        let class = login.class.map(|class| entity(&self.class, class));
        let class = class.map(RestrictedExpression::new_entity_uid);
        let methods = login.methods.map(|methods| {
            let methods = methods.iter().cloned().map(RestrictedExpression::new_string);
            RestrictedExpression::new_set(methods)
        });
        record([("age", login.age.and_then(long)), ("class", class), ("methods", methods)])
    }
}

/// Returns the parts of a time in UTC.
fn time(now: UnixTime) -> Option<RestrictedExpression> {
    let seconds = now.seconds();
    let days = seconds / 86_400;
    record([
        ("hour", long(seconds / 3_600 % 24)),
        ("minute", long(seconds / 60 % 60)),
        ("unix", long(seconds)),
        // 1 is Monday. The first day of 1970 was a Thursday.
        ("weekday", long((days + 3) % 7 + 1)),
    ])
}

/// Returns a record of the members that have a value.
fn record<const N: usize>(
    members: [(&str, Option<RestrictedExpression>); N],
) -> Option<RestrictedExpression> {
    let present = members.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    RestrictedExpression::new_record(present).ok()
}

fn long(number: u64) -> Option<RestrictedExpression> {
    i64::try_from(number).ok().map(RestrictedExpression::new_long)
}

fn entity(kind: &EntityTypeName, id: &str) -> EntityUid {
    EntityUid::from_type_name_and_id(kind.clone(), EntityId::new(id))
}
