//! The facts of a request in the form that Cedar evaluates.

use std::str::FromStr;

use cedar_policy::{
    Context, Entities, Entity, EntityId, EntityTypeName, EntityUid, Request, RestrictedExpression,
};
use exequatur_core::time::UnixTime;
use exequatur_verify::jose::sha256;
use serde_json::Value;

use super::guard::marker;
use crate::{
    claims::{elements, to_text},
    conditions::{
        AttributeType, Facts, LoginFacts, Principal, RequestedTarget, Vocabulary, reads::Reads,
    },
    residency::ValueKind,
};

/// The id of every subject. Policies know attributes, and never who a person is.
const SUBJECT: &str = "subject";

/// The members of `context.authentication`, with the claims that they come from.
const LOGIN_CLAIMS: [(&str, &str); 3] =
    [("age", "auth_time"), ("class", "acr"), ("methods", "amr")];

/// A request with its subject.
pub(super) struct CedarRequest<'a> {
    pub(super) request: Request,
    pub(super) entities: Entities,
    /// The attributes that contain a marker in place of their value, each with its claim.
    pub(super) unreadable: Vec<(&'a str, &'a str)>,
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
        let LoginFacts { class, age, methods } = facts.authentication;
        let now = facts.now.seconds();
        let has_login = reads.contains("authentication");
        let facts = Facts {
            client: text("client", facts.client),
            scope: text("scopes", facts.scope),
            purpose: facts.purpose.filter(|_| reads.contains("purpose")),
            authentication: LoginFacts {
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

    /// Returns the names of the unreadable claims that are attributes of the subject.
    fn unreadable_claims(&self) -> impl Iterator<Item = &'a str> {
        let names = self.facts.claims.unreadable().iter().map(String::as_str);
        names.filter(|name| self.reads.contains(name))
    }

    /// Returns the unreadable members of `context.authentication`, each with its claim.
    fn unreadable_login(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let unreadable = self.facts.claims.unreadable();
        let members = LOGIN_CLAIMS.into_iter().filter(|(_, claim)| unreadable.contains(*claim));
        members.filter(|_| self.reads.contains("authentication"))
    }

    /// Returns a digest that is equal only for equal facts. `None` never occurs.
    pub(super) fn digest(&self) -> Option<[u8; 32]> {
        // The pattern has no `..`, so that a new fact cannot be left out of the key of cached
        // results.
        let Facts {
            principal,
            claims: _,
            client,
            target,
            scope,
            purpose,
            authentication: LoginFacts { class, age, methods },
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
        let unreadable = self.facts.claims.unreadable();
        let claims = (self.claims().collect::<Vec<_>>(), unreadable);
        let login = (class, age, methods);
        let network = network.map(|address| address.0);
        let all =
            (principal, claims, client, target, scope, purpose, login, now, network, view_age);
        serde_json::to_vec(&all).ok().map(|text| sha256(&text))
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
    pub(super) fn request<'a>(
        &self,
        read: &ReadFacts<'a>,
        vocabulary: &Vocabulary,
    ) -> Option<CedarRequest<'a>> {
        let facts = &read.facts;
        let principal = match facts.principal {
            Principal::Client(id) => entity(&self.client, id),
            Principal::Person => self.person.clone(),
            Principal::Workload => self.workload.clone(),
        };
        let resource = match facts.target {
            RequestedTarget::Destination(name) => entity(&self.destination, name),
            RequestedTarget::Resource(id) => entity(&self.resource, id),
        };
        let mut unreadable: Vec<&str> = read.unreadable_claims().collect();
        let mut attributes = Vec::new();
        for (name, value) in read.claims() {
            match vocabulary.attributes.get(name).map(|of| of.read(value)) {
                _ if unreadable.contains(&name.as_str()) => {}
                Some(Some(value)) => attributes.push((name.clone(), value)),
                // A value of another type must not count as missing: policies may permit that.
                Some(None) => unreadable.push(name),
                None => {}
            }
        }
        attributes.extend(unreadable.iter().map(|name| unreadable_marker(name)));
        let subject = Entity::new_with_tags(principal.clone(), attributes, [], []).ok()?;
        let entities = Entities::from_entities([subject], None).ok()?;
        let context = self.context(read)?;
        let request = Request::new(principal, self.issue.clone(), resource, context, None).ok()?;
        let unreadable = unreadable.into_iter().map(|name| (name, name));
        let unreadable = unreadable.chain(read.unreadable_login()).collect();
        Some(CedarRequest { request, entities, unreadable })
    }

    fn context(&self, read: &ReadFacts<'_>) -> Option<Context> {
        let ReadFacts { facts, reads } = read;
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
        add("authentication", &|| self.authentication(read));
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

    fn authentication(&self, read: &ReadFacts<'_>) -> Option<RestrictedExpression> {
        let login = &read.facts.authentication;
        let class = login.class.map(|class| entity(&self.class, class));
        let class = class.map(RestrictedExpression::new_entity_uid);
        let methods = login.methods.map(|methods| {
            let methods = methods.iter().cloned().map(RestrictedExpression::new_string);
            RestrictedExpression::new_set(methods)
        });
        let members = [("age", login.age.and_then(long)), ("class", class), ("methods", methods)];
        let members = members.into_iter().filter_map(|(name, value)| {
            if read.unreadable_login().any(|(member, _)| member == name) {
                return Some(unreadable_marker(name));
            }
            Some((name.to_owned(), value?))
        });
        RestrictedExpression::new_record(members).ok()
    }
}

impl AttributeType {
    /// Returns a released value as an attribute; `None` if it does not have this type.
    fn read(self, value: &Value) -> Option<RestrictedExpression> {
        if !self.is_set {
            return self.read_one(value);
        }
        let mut items = Vec::new();
        for item in elements(value) {
            // Only a rule with `members` releases an object. Its names mean the same as an array of them.
            if let Some(object) = item.as_object() {
                for name in object.keys() {
                    items.push(self.read_one(&Value::from(name.as_str()))?);
                }
            } else {
                items.push(self.read_one(item)?);
            }
        }
        Some(RestrictedExpression::new_set(items))
    }

    fn read_one(self, value: &Value) -> Option<RestrictedExpression> {
        match self.kind {
            ValueKind::Flag => value.as_bool().map(RestrictedExpression::new_bool),
            ValueKind::Number => value.as_i64().map(RestrictedExpression::new_long),
            ValueKind::Text => match value {
                Value::String(text) => Some(RestrictedExpression::new_string(text.clone())),
                Value::Bool(_) | Value::Number(_) if self.is_set => {
                    Some(RestrictedExpression::new_string(to_text(value).into_owned()))
                }
                Value::Null
                | Value::Bool(_)
                | Value::Number(_)
                | Value::Array(_)
                | Value::Object(_) => None,
            },
        }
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

/// Returns the attribute that stands in place of an unreadable one.
fn unreadable_marker(name: &str) -> (String, RestrictedExpression) {
    (marker(name), RestrictedExpression::new_bool(true))
}

fn long(number: u64) -> Option<RestrictedExpression> {
    i64::try_from(number).ok().map(RestrictedExpression::new_long)
}

fn entity(kind: &EntityTypeName, id: &str) -> EntityUid {
    EntityUid::from_type_name_and_id(kind.clone(), EntityId::new(id))
}
