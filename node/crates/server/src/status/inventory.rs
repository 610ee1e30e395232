//! The borders and the keys of a region, for an overview.

use exequatur_admin_api::model::{BorderOverview, KeyOverview, StandInEnd};
use exequatur_control::approved;
use exequatur_core::{
    region::{RegionId, RegionNumber},
    time::UnixTime,
};
use exequatur_ledger::{
    KeyPurpose, KeyState, Ledger,
    revocation::{RevocationStatus, RevocationView},
    rotation,
};
use exequatur_policy::{client::id_number, residency::Destination};
use exequatur_verify::jose::base64url;

use crate::revision::PreparedRevision;

/// Returns the region's own borders, and then those of others that it has approved.
pub(super) fn borders(
    served: &PreparedRevision,
    view: &RevocationView,
    now: UnixTime,
) -> Vec<BorderOverview> {
    let policy = &served.own.policy;
    let compiled = &served.configured.compiled;
    let closed = |home: RegionNumber, id: &str, is_approved: bool, expires: UnixTime| {
        let is_suspended = view.rule(home, id_number(id), now) >= RevocationStatus::Blocked;
        let reasons = [
            (!is_approved, "not approved"),
            (expires <= now, "expired"),
            (is_suspended, "suspended"),
        ];
        reasons.into_iter().find_map(|(applies, reason)| applies.then(|| reason.to_owned()))
    };
    let outward = policy.borders.values().map(|rule| BorderOverview {
        rule: rule.id.clone(),
        from: policy.region.to_string(),
        to: match &rule.to {
            Destination::Region(region) => region.to_string(),
            Destination::Server(issuer) => issuer.clone(),
        },
        claims: rule.claims.clone(),
        purposes: rule.purposes.clone(),
        expires: rule.limits.expires,
        closed: closed(
            policy.region_number,
            &rule.id,
            !rule.clients.is_empty(),
            rule.limits.expires,
        ),
    });
    let mut borders: Vec<_> = outward.collect();
    for (home, number) in &policy.region_numbers {
        let Some((agreed, _)) = approved(compiled, &served.approvals, home) else { continue };
        let inward = agreed.receives.consented(compiled, home).borders.into_iter();
        borders.extend(inward.map(|(rule, terms)| BorderOverview {
            closed: closed(*number, &rule, !terms.clients.is_empty(), terms.expires),
            rule,
            from: home.to_string(),
            to: policy.region.to_string(),
            claims: terms.claims.names().cloned().collect(),
            purposes: terms.purposes.into_iter().collect(),
            expires: terms.expires,
        }));
    }
    borders
}

/// Returns the ends of the region's stand-ins, and then those of its own roles as a stand-in.
pub(super) fn stand_in_ends(served: &PreparedRevision) -> Vec<StandInEnd> {
    let compiled = &served.configured.compiled;
    let here = &compiled.policy.region;
    let agreed =
        |other: &RegionId| approved(compiled, &served.approvals, other).map(|(terms, _)| terms);
    let end = |home: &RegionId, stand_in: &RegionId, expires| StandInEnd {
        home: home.to_string(),
        stand_in: stand_in.to_string(),
        expires,
    };
    let own = compiled.policy.stand_ins.iter().filter_map(|stand_in| {
        let expires = agreed(stand_in).and_then(|terms| terms.stand_in_end);
        Some(end(here, stand_in, expires.or_else(|| compiled.stand_in_end(stand_in))?))
    });
    let roles = compiled.homes.keys().filter_map(|home| {
        let held = served.approvals.copies.get(home).and_then(|(held, _)| held.terms.end());
        Some(end(home, here, held.or_else(|| agreed(home)?.receives.stand_in_end())?))
    });
    own.chain(roles).collect()
}

/// Returns the newest active key of each purpose.
pub(super) fn signing_keys(served: &PreparedRevision, ledger: &Ledger) -> Vec<KeyOverview> {
    let settings = &served.configured.compiled.settings.keys;
    let own = served.own.policy.region_number;
    let periods = ledger.key_periods(own, settings.rotate_every, settings.overlap);
    let describe = |purpose: KeyPurpose| {
        let keys = || ledger.keys().filter(|(of, _, row)| *of == own && row.purpose == purpose);
        let active = keys().filter(|(.., row)| row.state == KeyState::Active);
        let (_, kid, signing) = active.max_by_key(|(.., row)| row.published_at)?;
        let current = keys().filter(|(.., row)| rotation::is_current(Some(row.state)));
        let newest = current.map(|(.., row)| row.published_at).max()?;
        let waiting = keys().filter(|(.., row)| row.state == KeyState::Published).count();
        let has_begun = waiting > usize::from(purpose.has_spare());
        Some(KeyOverview {
            purpose: purpose.as_str().to_owned(),
            kid: base64url(&kid.0),
            rotation_due: (!has_begun)
                .then(|| rotation::due_at(purpose, signing.published_at, newest, &periods)),
        })
    };
    KeyPurpose::ALL.into_iter().filter_map(describe).collect()
}
