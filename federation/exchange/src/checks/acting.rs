//! The people and services of a provider that act for the subject of a token. Their revocation ends
//! the token as that of its subject does: a support agent who is dismissed must not go on working
//! with the tokens of customers.
//!
//! [`Actors`](super::actor::Actors) are the names that a token shows. This module finds what a
//! revocation can match, which includes the login of the actor token.

use exequatur_core::region::RegionNumber;
use exequatur_core::time::UnixTime;
use exequatur_ledger::trailer::{ActorDigests, LoginTime};
use exequatur_policy::{region_policy::RegionPolicy, trust::issued_at};
use serde_json::{Value, json};

use super::{actor::ACTORS_MAX, revocation_check::login_time};
use crate::{
    party::{Identity, KnownParty, digests},
    seal::DigestKey,
    verified::AdmittedToken,
};

/// A party that acts for a subject, with its login. It is personal data.
#[derive(Clone)]
pub(crate) struct ActingParty {
    party: KnownParty,
    session: Option<String>,
    pub(crate) login: LoginTime,
}

impl ActingParty {
    /// Returns the parties that act in an exchange: the party of the actor token, and those that
    /// either token names in `act`.
    pub(crate) fn for_exchange(
        policy: &RegionPolicy,
        subject: &AdmittedToken<'_>,
        actor: Option<&AdmittedToken<'_>>,
        now: UnixTime,
    ) -> Vec<Self> {
        let of_token = actor.map(|actor| Self {
            party: KnownParty::from_token(actor),
            session: actor.session().map(str::to_owned),
            login: login_time(actor, now),
        });
        let tokens = std::iter::once(subject).chain(actor);
        of_token.into_iter().chain(tokens.flat_map(|token| Self::named_in(policy, token))).collect()
    }

    /// Returns the parties that `act` of a global token names, also earlier ones (RFC 8693 section
    /// 4.1). They count as logged in when the token was issued.
    ///
    /// The claim does not say whether an actor is a person or a service, so each name stands for
    /// both. An actor of a provider that the region does not know cannot be revoked here.
    pub(crate) fn named_in(policy: &RegionPolicy, token: &AdmittedToken<'_>) -> Vec<Self> {
        let claims = token.token.claims().members();
        let Some(latest) = claims.get("act") else { return Vec::new() };
        let seconds = issued_at(claims).and_then(|at| at.seconds().try_into().ok());
        let login = LoginTime { seconds: seconds.unwrap_or_default(), dates_session: true };
        let chain = std::iter::successors(Some(latest), |act| act.get("act")).take(ACTORS_MAX);
        let mut parties = Vec::new();
        for act in chain.filter_map(Value::as_object) {
            let text = |name: &str| act.get(name).and_then(Value::as_str);
            let provider =
                text("iss").map_or(Some(token.provider), |iss| policy.providers.get(iss));
            let Some(provider) = provider else { continue };
            let by_profile =
                provider.profile.subject.iter().find_map(|at| at.select(act)?.as_str());
            let person = by_profile.or(text("sub")).map(|value| KnownParty::Person {
                issuer: provider.issuer.clone(),
                tenant: provider.tenant.clone(),
                value: value.to_owned(),
            });
            let by_profile =
                provider.profile.service_name().iter().find_map(|at| at.select(act)?.as_str());
            let service =
                text("client_id").or(by_profile).or(text("sub")).map(|value| KnownParty::Service {
                    provider: provider.name.clone(),
                    issuer: provider.issuer.clone(),
                    tenant: provider.tenant.clone(),
                    value: value.to_owned(),
                });
            parties.extend(person.into_iter().chain(service));
        }
        parties.into_iter().map(|party| Self { party, session: None, login }).collect()
    }

    /// Returns the party as revocations identify it. A client of the region has no such identity: the
    /// ancestors of a token name it.
    pub(crate) fn identity(&self) -> Option<Identity<'_>> {
        self.party.identity(self.session.as_deref())
    }

    /// Returns the digests for one reader. Only the `home` region gets the time of the login.
    pub(crate) fn digests(
        &self,
        key: &DigestKey,
        reader: RegionNumber,
        home: RegionNumber,
    ) -> Option<ActorDigests> {
        let (subject, session) = digests(key, reader, &self.identity()?);
        let login = if reader == home { self.login } else { LoginTime::default() };
        Some(ActorDigests { subject, session, login })
    }

    /// Returns the data to store.
    pub(crate) fn to_stored(&self) -> Value {
        let LoginTime { seconds, dates_session } = self.login;
        json!([self.party.to_stored(), self.session, seconds, dates_session])
    }

    /// Reads stored data; `None` if it does not describe such a party.
    pub(crate) fn from_stored(stored: &Value) -> Option<Self> {
        let [party, session, seconds, dates_session] = stored.as_array()?.as_slice() else {
            return None;
        };
        Some(Self {
            party: KnownParty::from_stored(party)?,
            session: session.as_str().map(str::to_owned),
            login: LoginTime {
                seconds: seconds.as_u64()?.try_into().ok()?,
                dates_session: dates_session.as_bool()?,
            },
        })
    }
}
