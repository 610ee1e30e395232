//! Seals data that regions need to check a token, and that its bearer must not read: one trailer
//! for each region.

use std::collections::BTreeMap;

use exequatur_core::{
    fixed::List,
    refusal::{self, Refusal},
    region::{RegionId, RegionNumber},
};
use exequatur_ledger::trailer::{
    ANCESTORS_MAX, Ancestor, ClientReference, LoginTime, RuleReference, Trailer,
};
use serde_json::Value;

use crate::{
    checks::{TokenTarget, acting::ActingParty, revocation_check::login_time},
    context::{IssueContext, SealingContext},
    party::{Identity, digests},
    seal::{SealError, SealKeys},
    token::{RegionalToken, UnsignedToken},
    verified::AdmittedToken,
};

/// The trailers of a token before they are sealed. That is the last step, because it binds them to the claims.
pub(crate) struct Trailers {
    pub(crate) own: Trailer,
    /// The trailers for other regions, by reader.
    others: BTreeMap<RegionNumber, Trailer>,
}

impl Trailers {
    /// Sets the claims `exq` and `exq_act` of a token whose other claims are final.
    pub(crate) fn seal(&self, token: &mut UnsignedToken, keys: &SealKeys) -> Result<(), Refusal> {
        // A node that lacks a key does not start, so only the cryptographic library can fail here.
        let failed = |error: SealError| refusal::INTERNAL_FAULT.because(error.to_string());
        // The digest covers whether the token has this claim, and not its value.
        token.sealed_actors = (!self.own.actors.is_empty()).then_some(Value::Null);
        let claims = token.claims_digest().map_err(|_| failed(SealError::Failed))?;
        token.sealed = keys.seal(claims, &self.own, &self.others).map_err(failed)?;
        token.sealed_actors = keys.seal_actors(claims, &self.own, &self.others).map_err(failed)?;
        Ok(())
    }
}

/// Returns the trailers of a token for a login, or for the client itself.
pub(crate) fn trailers_for_login(
    context: &IssueContext<'_>,
    subject: Option<&AdmittedToken<'_>>,
    acting: &[ActingParty],
    target: TokenTarget<'_>,
) -> Result<Trailers, Refusal> {
    let client = client_reference(context);
    let region = context.policy.region_number;
    let login = context.login.map(|of| Ancestor { region, status: of.reference, client });
    let (there, others, rule) = match target {
        TokenTarget::Resource(resource) => (None, resource.introspect_in.as_slice(), None),
        TokenTarget::Beyond(crossing) => {
            (crossing.there, [].as_slice(), Some(crossing.rule_reference()))
        }
    };
    let others = numbers(context, others).chain(there);
    let subject =
        subject.map(|admitted| (Identity::from_token(admitted), login_time(admitted, context.now)));
    trailers_for_resident(context, subject, acting, login.into_iter().collect(), rule, others)
}

/// Returns the trailers of a token that is issued for a token of this region, which becomes an
/// ancestor. `subject` is `None` if the token belongs to a client.
///
/// Refuses a token with more ancestors than a trailer can name, as [`trailers_for_grant`] does.
pub(crate) fn trailers_for_call(
    context: &IssueContext<'_>,
    parent: &RegionalToken,
    trailer: &Trailer,
    subject: Option<Identity<'_>>,
    acting: &[ActingParty],
    target: TokenTarget<'_>,
) -> Result<Trailers, Refusal> {
    // The issuing region, which may stand in for the region of the policy.
    let region = context.sealing.keys.region;
    let parent = Ancestor { region, status: parent.status(), client: trailer.client };
    let ancestors = std::iter::once(parent).chain(trailer.ancestors.items().iter().copied());
    let ancestors: Vec<Ancestor> = ancestors.collect();
    let subject = subject.map(|subject| (subject, trailer.login));
    match target {
        TokenTarget::Resource(_) if trailer.rule.is_some() => {
            // Only the home region can compute digests for other regions.
            let position = context.sealing.position;
            let client = client_reference(context);
            let ancestors = List::new(ancestors).map_err(|_| refusal::CHAIN_TOO_LONG)?;
            let own = Trailer { position, client, ancestors, ..trailer.clone() };
            Ok(Trailers { own, others: BTreeMap::new() })
        }
        TokenTarget::Resource(resource) => {
            let others = numbers(context, &resource.introspect_in);
            trailers_for_resident(context, subject, acting, ancestors, None, others)
        }
        // The border grant will be an ancestor itself.
        TokenTarget::Beyond(_) if ancestors.len() >= ANCESTORS_MAX => {
            Err(refusal::CHAIN_TOO_LONG.into())
        }
        TokenTarget::Beyond(crossing) => {
            let rule = Some(crossing.rule_reference());
            trailers_for_resident(context, subject, acting, ancestors, rule, crossing.there)
        }
    }
}

/// Returns the numbers of other regions.
fn numbers(context: &IssueContext<'_>, regions: &[RegionId]) -> impl Iterator<Item = RegionNumber> {
    let numbers = &context.policy.region_numbers;
    regions.iter().filter_map(move |region| numbers.get(region).copied())
}

/// Returns the trailers of a token for a user of this region, with other digests for each reader. `rule`
/// is the border, if the user leaves the region.
fn trailers_for_resident(
    context: &IssueContext<'_>,
    subject: Option<(Identity<'_>, LoginTime)>,
    acting: &[ActingParty],
    ancestors: Vec<Ancestor>,
    rule: Option<RuleReference>,
    others: impl IntoIterator<Item = RegionNumber>,
) -> Result<Trailers, Refusal> {
    let SealingContext { keys, position } = context.sealing;
    let home = context.policy.region_number;
    let client = client_reference(context);
    let ancestors = List::new(ancestors).map_err(|_| refusal::CHAIN_TOO_LONG)?;
    let (_, key) = keys.digest.newest();
    let trailer = |reader: RegionNumber| {
        let digests = subject.map(|(subject, _)| digests(key, reader, &subject));
        Trailer {
            position,
            home: Some(home),
            subject: digests.map(|(subject, _)| subject),
            session: digests.and_then(|(_, session)| session),
            client,
            rule,
            ancestors: ancestors.clone(),
            actors: acting.iter().filter_map(|party| party.digests(key, reader, home)).collect(),
            ..Trailer::default()
        }
    };
    let others = others.into_iter().map(|number| (number, trailer(number))).collect();
    let login = subject.map(|(_, login)| login).unwrap_or_default();
    Ok(Trailers { own: Trailer { login, ..trailer(home) }, others })
}

/// Returns the trailers of a token that is issued for a border grant: the digests from the
/// grant's region, and the grant as an ancestor. Only the home region creates digests for other
/// regions, so only this region can check such an access token.
///
/// Refuses a token with more ancestors than a trailer can name, because their revocation would not
/// end it.
pub(crate) fn trailers_for_grant(
    context: &IssueContext<'_>,
    grant: Ancestor,
    trailer: &Trailer,
) -> Result<Trailers, Refusal> {
    let ancestors = std::iter::once(grant).chain(trailer.ancestors.items().iter().copied());
    let ancestors = List::new(ancestors.collect()).map_err(|_| refusal::CHAIN_TOO_LONG)?;
    let position = context.sealing.position;
    let client = client_reference(context);
    let own = Trailer { position, client, ancestors, ..trailer.clone() };
    Ok(Trailers { own, others: BTreeMap::new() })
}

fn client_reference(context: &IssueContext<'_>) -> ClientReference {
    let number = context.client.client().id.number();
    ClientReference { region: Some(context.policy.region_number), number }
}
