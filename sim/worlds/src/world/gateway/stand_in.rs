//! Requests to the region that stands in for the clients' own region.

use exequatur_lab::load::request::in_place_of;

use super::{
    Answer, Gateway, Login, PEOPLE, RESOURCE, Target, TokenIndex, WorldState, body::token_in,
    elapsed, host, name, neighbour, send,
};
use crate::world::invariants::revoked_on_both_sides;

impl Gateway {
    /// Gets a token from the stand-in, with the global token.
    pub(super) async fn get_token_elsewhere(
        &self,
        person: u64,
        login: &Login,
    ) -> Option<TokenIndex> {
        let WorldState { client, trace, tokens, regions, homes, .. } = self.shared.as_ref();
        let other = neighbour(self.region, *regions);
        let target = Target { host: &host(other), issuer: "", resource: RESOURCE };
        let request = in_place_of(self.name(), &client.exchange(&target, &login.token));
        let asked = elapsed();
        let answer = send(&self.shared, self.shared.machine_of(other), &request).await;
        trace.count("exchange elsewhere");
        let Ok(Answer { status: 200, body, machine }) = answer else {
            self.report_unserved("exchange elsewhere", &answer);
            return None;
        };
        let person = (self.region, person);
        let session = login.session.clone();
        tokens.was_due(machine, person, login, asked, trace);
        let text = token_in(&body);
        if let Some(seen) = revoked_on_both_sides::check_unlisted(&text) {
            trace.violated(&revoked_on_both_sides::IS, elapsed(), seen);
        }
        let token = tokens.issued_in_place(other, person, session, text, homes.len());
        let name = self.shared.host(machine);
        let home = self.name();
        trace.note(format_args!("{name} issued token {token} in place of {home}"));
        trace.count("issued by a stand-in");
        Some(token)
    }

    /// Returns whether the stand-in serves the clients of this region.
    pub(crate) async fn is_served_elsewhere(&self) -> bool {
        for person in 0..PEOPLE {
            if let Ok(login) = self.log_in(person)
                && self.get_token_elsewhere(person, &login).await.is_some()
            {
                return true;
            }
        }
        false
    }

    /// Returns a request about a token in the form for this region. A stand-in answers about the tokens that it
    /// has issued in another region's place only at its address for that region.
    pub(super) fn addressed(&self, token: TokenIndex, request: Vec<u8>) -> Vec<u8> {
        match self.shared.tokens.stood_in_for(token) {
            Some(home) if home != self.region => in_place_of(name(home), &request),
            Some(_) | None => request,
        }
    }
}
