//! The payload of a token that is to be signed or stored.

use std::collections::BTreeMap;

use exequatur_core::time::UnixTime;
use exequatur_policy::{
    claims::UNREADABLE_CLAIM,
    details::Detail,
    provider_subjects::PROVIDER_SUBJECT_CLAIM,
    region_policy::TokenForm,
    residency::{BorderPurpose, nest, outermost_member},
};
use exequatur_verify::{jose::BACKDATING, status_list::StatusClaim};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::{
    CALLS_CLAIM, GRANT_PROFILE, HOME_CLAIM, PRIVATE_STATUS_CLAIM, STORED_CLAIM, TokenKind,
    UnsignedToken,
};
use crate::seal::{ClaimsDigest, SEALED_ACTORS_CLAIM, SEALED_CLAIM};

/// A member of a payload, borrowed from the token where possible.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum Member<'a> {
    Flag(bool),
    Made(Value),
    Status(StatusClaim),
    Text(&'a str),
    Time(UnixTime),
    Value(&'a Value),
}

impl From<Member<'_>> for Value {
    fn from(member: Member<'_>) -> Self {
        match member {
            Member::Flag(flag) => flag.into(),
            Member::Made(value) => value,
            Member::Status(claim) => json!(claim),
            Member::Text(text) => text.into(),
            Member::Time(time) => time.seconds().into(),
            Member::Value(value) => value.clone(),
        }
    }
}

impl UnsignedToken {
    /// Returns the payload. The payload of an opaque token is only for the region's own database.
    #[must_use]
    pub fn to_payload(&self) -> Map<String, Value> {
        self.members().into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect()
    }

    /// Returns the digest to which the token's trailers are bound.
    pub(crate) fn claims_digest(&self) -> Result<ClaimsDigest, serde_json::Error> {
        ClaimsDigest::of_members(self.members(), Member::Flag(true))
    }

    /// Returns the members of the payload, in the order in which they are signed.
    pub(crate) fn members(&self) -> BTreeMap<&str, Member<'_>> {
        use Member::{Flag, Made, Status, Text, Time};
        let mut members: BTreeMap<&str, Member<'_>> = match self.form {
            TokenForm::Jwt | TokenForm::Opaque => self.released_members(),
            TokenForm::Wrapped => BTreeMap::from([(STORED_CLAIM, Flag(true))]),
        };
        let issued = match self.kind {
            TokenKind::AccessToken | TokenKind::IdentityAssertion => self.issued.minus(BACKDATING),
            // Only regions read a grant. They allow for each other's clocks, and judge lifetimes,
            // erasures and replays by this time.
            TokenKind::BorderGrant { .. } => self.issued,
        };
        // The registered claims are added after the released ones, so that no rule can replace
        // them.
        members.extend([
            ("iss", Text(&self.issuer)),
            ("sub", Text(&self.subject)),
            ("aud", Text(&self.audience)),
            ("client_id", Text(self.client.as_str())),
            ("iat", Time(issued)),
            ("exp", Time(self.expires)),
            ("jti", Text(self.id.as_str())),
        ]);
        let mut put = |name, value| members.insert(name, value);
        // A server outside the federation does not get data that only regions read.
        if self.kind != TokenKind::IdentityAssertion {
            match self.home {
                None => put("status", Status(self.status.claim(&self.issuer))),
                Some(_) => put(PRIVATE_STATUS_CLAIM, Made(self.status.to_private_claim())),
            };
            put(SEALED_CLAIM, Member::Value(&self.sealed));
            if let Some(actors) = &self.sealed_actors {
                put(SEALED_ACTORS_CLAIM, Member::Value(actors));
            }
            if let Some(details) = self.authorization_details() {
                put("authorization_details", Made(details));
            }
        }
        // The holder of a wrapped token reads no personal claim.
        if let Some(id) = self.provider_subject.as_ref().filter(|_| self.form != TokenForm::Wrapped)
        {
            put(PROVIDER_SUBJECT_CLAIM, Text(id));
        }
        if let Some(application) = &self.application {
            put("azp", Text(application));
        }
        if !self.scope.is_empty() {
            put("scope", Text(&self.scope));
        }
        if let Some(resource) = &self.resource {
            put("resource", Text(resource));
        }
        if let Some(actor) = &self.actor {
            put("act", Member::Value(actor));
        }
        if let Some(home) = &self.home {
            put(HOME_CLAIM, Text(home.as_str()));
        }
        if self.stale {
            put("exq_stale", Flag(true));
        }
        if let Some(acr) = &self.authentication.acr {
            put("acr", Text(acr));
        }
        if let Some(time) = self.authentication.time {
            put("auth_time", Time(time));
        }
        if let Some(key) = &self.bound_to {
            put("cnf", Made(key.to_claim()));
        }
        if let Some(txn) = &self.txn {
            put("txn", Text(txn.as_str()));
        }
        if let TokenKind::BorderGrant { until, calls } = &self.kind {
            put("exq_profile", Text(GRANT_PROFILE));
            put("exq_until", Time(*until));
            if !self.claims.unreadable().is_empty() {
                put(UNREADABLE_CLAIM, Made(json!(self.claims.unreadable())));
            }
            if *calls > 0 {
                put(CALLS_CLAIM, Made(json!(calls)));
            }
        }
        members
    }

    /// Returns the released claims, with the nested ones in their objects. A border grant has them by
    /// their names, because the other region accepts each name by itself.
    fn released_members(&self) -> BTreeMap<&str, Member<'_>> {
        let is_grant = matches!(self.kind, TokenKind::BorderGrant { .. });
        let is_nested = |name: &str| !is_grant && outermost_member(name) != name;
        let claims = self.claims.members();
        let mut objects = nest(claims.iter().filter(|(name, _)| is_nested(name)));
        let members = claims.iter().filter_map(|(name, value)| {
            if !is_nested(name) {
                return Some((name.as_str(), Member::Value(value)));
            }
            let outermost = outermost_member(name);
            Some((outermost, Member::Made(objects.remove(outermost)?)))
        });
        members.collect()
    }

    /// Returns `authorization_details` of the token and the token response; `None` if there are
    /// none.
    #[must_use]
    pub fn authorization_details(&self) -> Option<Value> {
        let purpose = self.purpose.iter().map(BorderPurpose::to_detail);
        let details: Vec<Value> =
            purpose.chain(self.details.iter().map(Detail::to_value)).collect();
        (!details.is_empty()).then_some(Value::Array(details))
    }

    /// Returns the claims that the region stores for introspection; `None` if the token contains
    /// all of them.
    #[must_use]
    pub fn to_stored(&self) -> Option<Map<String, Value>> {
        match self.form {
            TokenForm::Jwt => None,
            TokenForm::Opaque => Some(self.to_payload()),
            TokenForm::Wrapped => {
                let mut stored = nest(self.claims.members());
                let id = self.provider_subject.as_deref();
                stored.extend(id.map(|id| (PROVIDER_SUBJECT_CLAIM.to_owned(), Value::from(id))));
                Some(stored)
            }
        }
    }
}
