//! Checks that the file of a tiebreaker has nothing that concerns users.

use super::{diagnostic::Report, key::present, region_file::RegionFile};

/// Reports each key that a tiebreaker cannot have.
pub(super) fn check(root: &RegionFile, report: &mut Report<'_>) {
    let Some(region) = root.region.get().filter(|_| root.is_tiebreaker()) else { return };
    let mut keys = present(&[
        &*region.issuer,
        &*region.stand_ins,
        &*region.failover,
        &*root.provider,
        &*root.claim,
        &*root.condition,
        &*root.border,
        &*root.inbound_border,
        &*root.resource,
        &*root.client,
        &*root.stand_in,
    ]);
    keys.extend(region.prefer_leader.is_true().then_some(&*region.prefer_leader));
    for key in keys {
        let message = format!("a tiebreaker only votes and witnesses, so it has no `{}`", key.name);
        let hint =
            "remove it. To serve users, remove `tiebreaker`, which the other regions must approve";
        report.error(&key.location, message, Some(hint.to_owned()));
    }
}
