//! Keeps out the strangers of a `[[provider]]` at which everybody can open an account.

use super::{
    diagnostic::Report,
    home_region,
    key::At,
    preset::limiting_claims,
    provider_table::{ProviderTable, Risk},
};
use crate::{
    claims::Pointer,
    trust::{Marker, Provider},
};

/// The claim with the domain of a user at Google. It says nothing about who owns a service account.
const DOMAIN: &str = "/hd";

/// Reports a provider whose users all belong to this region, although they are the public.
pub(super) fn check_users(table: &At<ProviderTable>, provider: &Provider, report: &mut Report<'_>) {
    let claims = claims(table, provider);
    let Some(first) = claims.first() else { return };
    if lists_values(provider, &claims)
        || table.home_region.get().is_some_and(|home| home_region::lists_only(home, &claims))
        || table.accepts(Risk::EveryAccount)
    {
        return;
    }
    let message = format!(
        "this region would accept every account at `{}`, where everybody can open one",
        provider.issuer
    );
    let hint = format!(
        "write required_claims = [{{ at = \"{first}\", one_of = [\"…\"] }}]. If the provider is only for \
         services and jobs, write values = [] in `home_region`. If your services are for the public, write \
         accept = [\"every-account\"]"
    );
    report.objection(&table.issuer.location, message, Some(hint));
}

/// Returns the value of [`Provider::has_foreign_services`].
pub(super) fn has_foreign_services(table: &At<ProviderTable>, provider: &Provider) -> bool {
    let mut claims = claims(table, provider);
    claims.retain(|at| *at != DOMAIN);
    !claims.is_empty() && !lists_values(provider, &claims)
}

fn claims(table: &At<ProviderTable>, provider: &Provider) -> Vec<&'static str> {
    let names = std::iter::once(&provider.issuer).chain(&provider.aliases);
    names.flat_map(|issuer| limiting_claims(table.preset.cloned(), issuer)).collect()
}

/// Returns whether `required_claims` lists the accepted values of one of the claims.
fn lists_values(provider: &Provider, claims: &[&str]) -> bool {
    let listing = provider.required_claims.iter().filter(|marker| marker.texts().is_some());
    listing.filter_map(Marker::member).map(Pointer::as_str).any(|at| claims.contains(&at))
}
