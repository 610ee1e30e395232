//! Issuer URLs of a region that stands in for another region, and of a tiebreaker.

use crate::region::RegionId;

/// The path between a region's issuer and the name of the region that it stands in for.
pub const STAND_IN_PATH: &str = "/for/";

/// Returns the issuer URL under which a region stands in for `region`.
#[must_use]
pub fn stand_in_issuer(issuer: &str, region: &RegionId) -> String {
    format!("{issuer}{STAND_IN_PATH}{region}")
}

/// Returns the regular issuer of the region that publishes `issuer`. If the region stands in for
/// `home`, this removes the stand-in path.
#[must_use]
pub fn publisher<'i>(issuer: &'i str, home: Option<&RegionId>) -> &'i str {
    let path = home.map(|home| format!("{STAND_IN_PATH}{home}"));
    path.and_then(|path| issuer.strip_suffix(path.as_str())).unwrap_or(issuer)
}

/// Returns the issuer URL of the tiebreaker with this name. A tiebreaker issues no tokens, but every
/// region has an issuer of its own. No such host can exist (RFC 6761 section 6.4).
#[must_use]
pub fn tiebreaker_issuer(name: &str) -> String {
    format!("https://{name}.tiebreaker.invalid")
}
