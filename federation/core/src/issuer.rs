//! The address of a region that stands in for another region, and the issuer URL of a tiebreaker.

use crate::region::RegionId;

/// The path between a region's issuer and the name of the region that it stands in for.
pub const STAND_IN_PATH: &str = "/for/";

/// Returns the URL below which the region with this `issuer` answers for the users of `home`. It is
/// an address and no issuer: the tokens from there have the issuer of `home`.
#[must_use]
pub fn stand_in_address(issuer: &str, home: &RegionId) -> String {
    format!("{issuer}{STAND_IN_PATH}{home}")
}

/// Returns the issuer URL of the tiebreaker with this name. A tiebreaker issues no tokens, but every
/// region has an issuer of its own. No such host can exist (RFC 6761 section 6.4).
#[must_use]
pub fn tiebreaker_issuer(name: &str) -> String {
    format!("https://{name}.tiebreaker.invalid")
}
