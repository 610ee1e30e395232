//! Says what it costs that a region takes the users without a home claim.
//!
//! Nothing is lost while the plan is applied. The cost arises when the provider fills in the claim,
//! which no plan shows, so each plan of such a region names it.

use crate::config::CompiledConfig;

/// Returns a warning for each provider whose users without a home claim belong to this region.
#[must_use]
pub fn later_moves(config: &CompiledConfig) -> Vec<String> {
    let region = &config.policy.region;
    let providers = config.description.profile.users.iter();
    let warnings = providers.filter(|(_, users)| users.has_missing()).map(|(provider, users)| {
        let claims: Vec<String> = users.chain().into_iter().map(|claim| claim.from).collect();
        format!(
            "with `missing = \"here\"`, {region} takes the users of {provider} without {}. A user who \
             gets a value of another region later moves there: blocks and audit records stay in \
             {region}, so a blocked user gets tokens again, and the user's pseudonyms change, so \
             services no longer find the account. Fill in the claim before users get their first \
             tokens: see providers/home-claim.md in the documentation",
            claims.join(" and ")
        )
    });
    warnings.collect()
}
