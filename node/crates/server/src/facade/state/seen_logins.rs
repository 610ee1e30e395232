//! Remembers the providers whose tokens name no session. A logout token that names only a session
//! cannot end what was issued for such tokens.

use std::{collections::BTreeSet, sync::Mutex};

use exequatur_exchange::{
    authorization::ExchangeOrigin,
    verified::{Logout, Party},
};
use exequatur_platform::sync::lock;

/// The names of the `[[provider]]` entries of which the node has exchanged a person's token without
/// a session since it started.
#[derive(Default)]
pub(crate) struct SeenLogins(Mutex<BTreeSet<String>>);

impl SeenLogins {
    /// Records the provider of an exchanged token, if the token names no session.
    pub(crate) fn note(&self, exchanged: &ExchangeOrigin) {
        let ExchangeOrigin { provider, party, names_session, .. } = exchanged;
        if *names_session || matches!(party, Party::Service(_)) {
            return;
        }
        let mut seen = lock(&self.0);
        // Most calls find the name, and then allocate nothing.
        if !seen.contains(provider) {
            seen.insert(provider.clone());
        }
    }

    /// Returns whether a logout may miss tokens of its login.
    pub(crate) fn may_escape(&self, logout: &Logout<'_>) -> bool {
        logout.names_only_session() && lock(&self.0).contains(&logout.provider().name)
    }
}
