//! The data about the subject of a token that the region stores, so that the service that receives
//! the token can exchange it for a token for the next service.
//!
//! A regional token contains a pseudonym of the person for one service, and no region can derive
//! the next one from it.

use std::{collections::BTreeMap, fmt};

use exequatur_core::{
    refusal::{self, Refusal},
    time::{Ttl, UnixTime},
};
use exequatur_policy::{
    claims::RegionalClaims, region_policy::RegionPolicy, residency::Copies, revision::Fingerprint,
    rollout::RulesVersion, trust::Provider,
};
use serde_json::{Map, Value, json};

use crate::{
    checks::{
        acting::ActingParty,
        actor::Actors,
        authentication::{Login, methods},
        restrictions::Reach,
    },
    party::KnownParty,
    provider_id,
    token::TokenId,
    verified::AdmittedToken,
};

/// The subject of a token, with the limits of all tokens that are derived from it. It is personal
/// data for the region's own database only.
#[derive(Clone)]
pub struct StoredSubject {
    pub(crate) party: KnownParty,
    /// The login session at the provider, if it names one.
    pub(crate) session: Option<String>,
    /// The application that got the global token.
    pub(crate) application: Option<String>,
    /// The provider's own id of the party, if that is a service account which has one.
    pub(crate) account_id: Option<String>,
    /// The context class of the login.
    pub(crate) acr: Option<String>,
    /// The time of the login.
    pub(crate) authenticated: Option<UnixTime>,
    /// `may_act` of the global token.
    pub(crate) may_act: Option<Value>,
    pub(crate) actors: Actors,
    /// The people and services of a provider that act for the subject, if this is its home region.
    pub(crate) acting: Vec<ActingParty>,
    /// The claims of the token. The next token has no others.
    pub(crate) claims: RegionalClaims,
    /// All claims that the region releases about the subject. Only conditions read them.
    pub(crate) released: RegionalClaims,
    /// By name of a regional claim: the digest of the sources that it was made of. An approval and a
    /// guarantee judge the sources that the name has today, which may be others.
    pub(crate) sources: BTreeMap<String, String>,
    /// The digest of the sources of the scope, the login and the names, for the same reason.
    pub(crate) field_sources: Option<String>,
    /// The claims that had the value of a guaranteed one in the global token. It is `None` without a global
    /// token, and if release 0.4.0 began the chain: its nodes let such claims cross in any case.
    pub(crate) copies: Option<Copies>,
    /// The methods of the login (`amr`), if they are known. Only conditions read them.
    pub(crate) methods: Option<Vec<String>>,
    /// The targets that the authorization details of the global token leave open.
    pub(crate) reach: Reach,
    /// The number of calls between services that have led to the token.
    pub(crate) calls: u8,
    /// The chain of calls (`txn`).
    pub(crate) txn: TokenId,
    /// The time of the exchange from which the token derives. Release 0.4.0 stores none for the token of
    /// that exchange, whose `iat` has the time.
    pub(crate) began: Option<UnixTime>,
    /// The version of the rules that issued the token, if it was the new one of a roll-out.
    pub rolled_out: Option<RulesVersion>,
}

impl StoredSubject {
    /// Returns the subject of the first token of a chain. `token_id` is the `jti` of that token.
    pub(crate) fn new(party: KnownParty, actors: Actors, token_id: TokenId) -> Self {
        Self {
            party,
            session: None,
            application: None,
            account_id: None,
            acr: None,
            authenticated: None,
            may_act: None,
            actors,
            acting: Vec::new(),
            claims: RegionalClaims::default(),
            released: RegionalClaims::default(),
            sources: BTreeMap::new(),
            field_sources: None,
            copies: None,
            methods: None,
            reach: Reach::default(),
            calls: 0,
            txn: token_id.chain(),
            began: None,
            rolled_out: None,
        }
    }

    /// Adds the login that a global token describes.
    pub(crate) fn with_login(mut self, subject: &AdmittedToken<'_>, login: &Login<'_>) -> Self {
        self.session = subject.session().map(str::to_owned);
        self.application = subject.application().map(str::to_owned);
        self.account_id = provider_id::account_id(subject);
        self.acr = login.acr.map(str::to_owned);
        self.authenticated = login.time;
        self.may_act = subject.token.claims().members().get("may_act").cloned();
        self.methods = methods(subject.token.claims());
        self
    }

    /// Adds the claims that the rules of `policy` have released from a token of `provider`.
    pub(crate) fn with_released(
        mut self,
        policy: &RegionPolicy,
        provider: &Provider,
        released: RegionalClaims,
    ) -> Self {
        // The absence of a claim also tells something about its sources, so every name gets its digest.
        let all = policy.claim_sources.iter();
        self.sources = all.map(|(name, claim)| (name.clone(), shortened(claim.digest))).collect();
        self.field_sources = field_sources(policy, provider);
        self.released = released;
        self
    }

    /// Returns the subject as a border may see it: without the claims that `policy` makes of other sources
    /// than they were made of. These are unreadable, so that no condition takes them for absent.
    pub(crate) fn at_border(&self, policy: &RegionPolicy) -> Self {
        let is_current = |name: &str| self.has_sources(policy, name);
        let current = |claims: &RegionalClaims| {
            // A mark on only the claims that the user has would show that they were present.
            let names = policy.claim_sources.keys().map(String::as_str);
            let outdated = names.filter(|name| !is_current(name));
            let unreadable = claims.unreadable().iter().map(String::as_str).chain(outdated);
            claims.clone().filter(is_current).with_unreadable(unreadable)
        };
        Self { claims: current(&self.claims), released: current(&self.released), ..self.clone() }
    }

    fn has_sources(&self, policy: &RegionPolicy, name: &str) -> bool {
        claim_sources(policy, name).is_some_and(|digest| self.sources.get(name) == Some(&digest))
    }

    /// Checks that the claims with these names were made of the sources that `policy` makes them of. The
    /// other region would take a claim that is left out for one that the user lacks.
    pub(crate) fn check_sources(
        &self,
        policy: &RegionPolicy,
        names: &[String],
    ) -> Result<(), Refusal> {
        let mut ruled = names.iter().filter(|name| policy.claim_sources.contains_key(*name));
        let Some(name) = ruled.find(|name| !self.has_sources(policy, name)) else { return Ok(()) };
        Err(refusal::SUBJECT_TOKEN_REVOKED.because(format!(
            "the rule for `{name}` has changed since the subject token was issued: begin the chain \
             with a new token"
        )))
    }

    /// Checks that the scope, the login and the names were made of the claims that `policy` makes them of.
    /// The next token inherits them, and another region can read it.
    pub(crate) fn check_fields(
        &self,
        policy: &RegionPolicy,
        provider: &Provider,
    ) -> Result<(), Refusal> {
        if self.field_sources == field_sources(policy, provider) {
            return Ok(());
        }
        let text = "another region can read the next token, and the way in which scopes, the login or \
                    names follow from claims has changed since the subject token was issued: begin \
                    the chain with a new token";
        Err(refusal::SUBJECT_TOKEN_REVOKED.because(text))
    }

    /// Returns the stored facts about the login.
    pub(crate) fn login(&self, clock_slack: Ttl) -> Login<'_> {
        Login { acr: self.acr.as_deref(), time: self.authenticated, clock_slack }
    }

    /// Returns the tenant that the subject belongs to.
    pub(crate) fn tenant<'a>(&'a self, policy: &'a RegionPolicy) -> Option<&'a String> {
        match &self.party {
            KnownParty::Client(client) => policy.clients.get(client)?.tenant.as_ref(),
            KnownParty::Person { tenant, .. } | KnownParty::Service { tenant, .. } => {
                tenant.as_ref()
            }
        }
    }

    /// Checks that the rules that issued the token were not withdrawn, because the next token would
    /// inherit their claims and scopes. `applying` are the rules for the subject now. If they are
    /// the new ones of a roll-out, `base` is the version before them.
    ///
    /// # Errors
    /// The token was issued by the new version of a roll-out, which is neither of the two.
    pub fn check_rules(
        &self,
        applying: &RegionPolicy,
        base: Option<&RulesVersion>,
    ) -> Result<(), Refusal> {
        let Some(version) = &self.rolled_out else { return Ok(()) };
        if base == Some(version) || *version == RulesVersion::from_policy(applying) {
            return Ok(());
        }
        Err(refusal::SUBJECT_TOKEN_REVOKED.because(format!(
            "the token was issued in a roll-out of the rules {version}, which no longer apply"
        )))
    }

    /// Returns the data to store.
    #[must_use]
    pub fn to_stored(&self) -> Map<String, Value> {
        let Self {
            party,
            session,
            application,
            account_id,
            acr,
            authenticated,
            may_act,
            actors,
            acting,
            claims,
            released,
            sources,
            field_sources,
            copies,
            methods,
            reach,
            calls,
            txn,
            began,
            rolled_out,
        } = self;
        // Nodes of release 0.4.0 copy `sources` to the next token of a chain, and would drop a new member.
        let mut sources = sources.clone();
        sources.extend(copies.iter().flat_map(Copies::to_entries));
        let mut members = json!({
            "party": party.to_stored(),
            "session": session,
            "application": application,
            "account_id": account_id,
            "acr": acr,
            "auth_time": authenticated,
            "may_act": may_act,
            "actors": actors.to_stored(),
            "acting": acting.iter().map(ActingParty::to_stored).collect::<Value>(),
            "claims": claims.to_stored(),
            "released": released.to_stored(),
            "sources": sources,
            "field_sources": field_sources,
            "amr": methods,
            "reach": reach.to_stored(),
            "calls": calls,
            "txn": txn.as_str(),
        });
        let mut members = members.as_object_mut().map(std::mem::take).unwrap_or_default();
        if let Some(began) = began {
            members.insert("began".to_owned(), began.seconds().into());
        }
        if let Some(version) = rolled_out {
            members.insert("rolled_out".to_owned(), version.as_str().into());
        }
        members
    }

    /// Reads stored data; `None` if it does not describe a subject.
    #[must_use]
    pub fn from_stored(stored: &Map<String, Value>) -> Option<Self> {
        let text = |name: &str| stored.get(name).and_then(Value::as_str).map(str::to_owned);
        let number = |name: &str| stored.get(name).and_then(Value::as_u64);
        let claims = |name: &str| RegionalClaims::from_stored(stored.get(name)?);
        let methods = stored
            .get("amr")
            .and_then(Value::as_array)
            .map(|methods| methods.iter().filter_map(Value::as_str).map(str::to_owned).collect());
        let actors = Actors::from_stored(stored.get("actors")?)?;
        let acting = stored.get("acting")?.as_array()?;
        let acting = acting.iter().map(ActingParty::from_stored).collect::<Option<_>>()?;
        let mut sources: BTreeMap<String, String> = (stored.get("sources").cloned())
            .and_then(|sources| serde_json::from_value(sources).ok())
            .unwrap_or_default();
        let copies = Copies::take_entries(&mut sources);
        Some(Self {
            party: KnownParty::from_stored(stored.get("party")?)?,
            session: text("session"),
            application: text("application"),
            account_id: text("account_id"),
            acr: text("acr"),
            authenticated: number("auth_time").map(UnixTime::from_seconds),
            may_act: stored.get("may_act").filter(|may_act| !may_act.is_null()).cloned(),
            actors,
            acting,
            claims: claims("claims")?,
            released: claims("released")?,
            sources,
            field_sources: text("field_sources"),
            copies,
            methods,
            reach: Reach::from_stored(stored.get("reach"))?,
            calls: number("calls")?.try_into().ok()?,
            txn: TokenId::parse(&text("txn")?)?,
            began: number("began").map(UnixTime::from_seconds),
            rolled_out: stored
                .get("rolled_out")
                .cloned()
                .map(serde_json::from_value)
                .transpose()
                .ok()?,
        })
    }
}

/// Returns the first 16 bytes of a digest in hexadecimal. Each token of a chain stores it again.
fn shortened(digest: Fingerprint) -> String {
    format!("{:.32}", digest.to_string())
}

fn claim_sources(policy: &RegionPolicy, name: &str) -> Option<String> {
    policy.claim_sources.get(name).map(|claim| shortened(claim.digest))
}

fn field_sources(policy: &RegionPolicy, provider: &Provider) -> Option<String> {
    policy.field_sources.get(&provider.name).copied().map(shortened)
}

impl fmt::Debug for StoredSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StoredSubject(redacted)")
    }
}
