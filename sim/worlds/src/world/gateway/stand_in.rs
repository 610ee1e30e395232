//! Requests to the region that stands in for the clients' own region.

use exequatur_core::issuer::STAND_IN_PATH;
use exequatur_lab::load::request::in_place_of;
use exequatur_verify::jose::UnverifiedJws;

use super::{
    Answer, Gateway, Login, PEOPLE, RESOURCE, Target, TokenIndex, WorldState, body::token_in,
    elapsed, host, neighbour, send,
};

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
        let token = tokens.issued(other, person, session, token_in(&body), homes.len());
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
}

/// Sends a request about a token to the issuer of the token, which may be that of a stand-in.
pub(super) fn to_issuer(token: &str, request: Vec<u8>) -> Vec<u8> {
    let issuer = UnverifiedJws::parse(token).ok().and_then(|jws| jws.issuer().map(str::to_owned));
    match issuer.as_deref().and_then(|issuer| issuer.split_once(STAND_IN_PATH)) {
        Some((_, home)) => in_place_of(home, &request),
        None => request,
    }
}
