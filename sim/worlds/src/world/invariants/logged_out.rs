//! After a logout, tokens and grants of the old login are not accepted again.

use std::time::Duration;

use super::{
    super::{
        provider::Login,
        tokens::{LogoutRecord, RevocationExtent},
    },
    Invariant,
    revoked_everywhere::BOUND,
};

pub(crate) static IS: Invariant = Invariant {
    id: "I-R5",
    holds: "after a logout, the old login yields no more tokens, in the home region or across a border",
    source: "OpenID Connect Back-Channel Logout 1.0 section 2.7",
};

/// Returns a violation if `machine` accepted a login in a request sent at `asked`, although it had
/// to know by then that the login had ended.
pub(in super::super) fn check(
    ended: &LogoutRecord,
    machine: usize,
    login: &Login,
    asked: Duration,
) -> Option<String> {
    let whole = ended.session.is_none() && login.at < ended.asked;
    let known = if machine == ended.by {
        ended.answered < asked
    } else {
        ended.how == RevocationExtent::Everywhere && ended.answered + BOUND < asked
    };
    let over = known && (whole || ended.session.as_ref() == Some(&login.session));
    over.then(|| {
        format!(
            "machine {} issued a token for a login of {:?} that was ended at {:?}",
            machine + 1,
            login.at,
            ended.answered
        )
    })
}
