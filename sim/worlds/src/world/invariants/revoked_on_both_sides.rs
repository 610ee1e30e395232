//! A client revokes at one address, and does not know which side has signed the token or will be asked
//! next.

use std::time::Duration;

use exequatur_verify::jose::UnverifiedJws;
use serde_json::Value;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-F5",
    holds: "an acknowledged revocation holds at home and at the stand-in, whichever has signed the token; no \
            library accepts the token 150 s later, and a stand-in's token lives for 120 s at most",
    source: "`node/docs/reference/failover.md`",
};

/// The time after a revocation for which a library may accept the token.
pub(in super::super) const LIBRARY_BOUND: Duration = Duration::from_secs(150);
/// The longest lifetime of a stand-in's token, in seconds.
const LIFETIME_MAX: u64 = 120;

/// Checks a stand-in's token. No list will ever mark it, so it must name none, and end soon by itself.
pub(in super::super) fn check_unlisted(token: &str) -> Option<String> {
    let jws = UnverifiedJws::parse(token).ok()?;
    let time = |name| jws.payload().get(name).and_then(Value::as_u64);
    let lifetime = time("exp").zip(time("iat")).map(|(exp, iat)| exp.saturating_sub(iat));
    if jws.payload().contains_key("status") {
        return Some("a stand-in's token names a status list".to_owned());
    }
    lifetime
        .is_none_or(|lifetime| lifetime > LIFETIME_MAX)
        .then(|| format!("a stand-in's token lives for {lifetime:?} s"))
}
