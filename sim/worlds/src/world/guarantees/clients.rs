//! The users of the home region, with their clients, services and gateways.
//!
//! No guarantee covers a token that others send to the wrong region. So these send a global token only to the
//! home region's address, or to a gateway that the federation document names. All else that they carry has
//! been issued for its receiver.

use std::{convert::Infallible, time::Duration};

use exequatur_lab::{
    load::request::{self, Target, redemption_body},
    services::{BILLING, RESOURCE},
};
use exequatur_policy::flows::FlowPath;
use exequatur_verify::jose::UnverifiedJws;
use rand::{RngExt as _, rngs::SmallRng};
use serde_json::Value;
use tokio::time::sleep;

use super::{ABROAD, BIRTHDATE, Delivery, Guarantees, HOME, NEIGHBOUR, files::SERVERS, wait_for};
use crate::world::{
    WorldError,
    gateway::member,
    provider::{Login, PEOPLE, PostedForm, markers},
    time::elapsed,
};

/// The pause between two logins, in milliseconds.
const PAUSE_MS: (u64, u64) = (200, 1_000);

/// Something that the guarantee permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Crossing {
    AgeAbroad,
    AgeInCall,
    AgeForServer,
    Introspection,
    EmailForNeighbour,
    Gateway,
    Logout,
    StandIn,
}

impl Crossing {
    /// Those that occur while all regions are in service.
    pub(super) const USUAL: [Self; 7] = [
        Self::AgeAbroad,
        Self::AgeInCall,
        Self::AgeForServer,
        Self::Introspection,
        Self::EmailForNeighbour,
        Self::Gateway,
        Self::Logout,
    ];

    /// Returns the name in summaries.
    const fn name(self) -> &'static str {
        match self {
            Self::AgeAbroad => "I-G2: the age crosses to the US",
            Self::AgeInCall => "I-G2: the age crosses in a call",
            Self::AgeForServer => "I-G2: the age reaches a server",
            Self::Introspection => "I-G2: a token is active in the US",
            Self::EmailForNeighbour => "I-G2: the address crosses within the EU",
            Self::Gateway => "I-G2: a gateway in the EU gets a global token",
            Self::Logout => "I-G2: a logout is forwarded within the EU",
            Self::StandIn => "I-G2: a stand-in in the EU serves",
        }
    }
}

impl Delivery {
    /// Returns the token or the grant in the answer.
    fn token(&self) -> Option<String> {
        member(&self.answer.as_ref()?.body, "access_token")
    }

    /// Returns whether `region` itself has got a planted value, and has answered.
    fn has_reached(&self, region: usize) -> bool {
        self.receiver == region && self.has_planted_value && self.answer.is_some()
    }
}

impl Guarantees {
    /// Lets one user after the other log in, take every path, and log out.
    pub(super) async fn run_clients(&self, mut draws: SmallRng) -> Result<Infallible, WorldError> {
        wait_for(Duration::MAX, || self.is_guaranteed.get()).await;
        let site = &self.machine(HOME)?.site;
        let provider = &self.shared.provider;
        loop {
            let person = draws.random_range(0..PEOPLE);
            let further = [("birthdate", BIRTHDATE), ("plan", "gold")];
            let login = provider.mint_with(site, person, &further).map_err(WorldError::prepared)?;
            Box::pin(self.use_login(&login)).await;
            let [.., mail] = markers(site, person);
            let email = format!("{mail}@example.com");
            let logout = provider.log_out_with(&login, &[("email", email.as_str())]);
            let logout = logout.map_err(WorldError::prepared)?;
            Box::pin(self.ask_home(&request::log_out(&self.host(HOME), &logout))).await;
            Box::pin(self.deliver_logouts()).await;
            sleep(Duration::from_millis(draws.random_range(PAUSE_MS.0..PAUSE_MS.1))).await;
        }
    }

    async fn use_login(&self, login: &Login) {
        let global = &login.token;
        let orders = self.exchange(RESOURCE, global).await;
        if let Some(token) = orders.token() {
            self.note_if(orders.has_reached(NEIGHBOUR), Crossing::StandIn);
            let call = self.cross(ABROAD, &token).await;
            self.note_if(call.is_some_and(|(grant, _)| has_age(&grant)), Crossing::AgeInCall);
        }
        let visit = self.cross(ABROAD, global).await;
        self.note_if(visit.is_some_and(|(grant, _)| has_age(&grant)), Crossing::AgeAbroad);
        let support = self.cross(NEIGHBOUR, global).await;
        let has_email = support.is_some_and(|(_, redeemed)| redeemed.has_reached(NEIGHBOUR));
        self.note_if(has_email, Crossing::EmailForNeighbour);
        for server in SERVERS {
            if let Some(assertion) = self.ask_for_grant(server, global).await {
                let form = redemption_body(server, &assertion);
                self.judge_for_server(FlowPath::IdentityAssertion, server, form.as_bytes());
                self.note_if(has_age(&assertion), Crossing::AgeForServer);
            }
        }
        self.introspect_abroad(global).await;
        for region in [ABROAD, NEIGHBOUR] {
            self.pass_gateway(region, global).await;
        }
    }

    fn note_if(&self, has_happened: bool, crossing: Crossing) {
        if has_happened {
            self.shared.trace.count(crossing.name());
            self.crossings.borrow_mut().insert(crossing);
        }
    }

    /// Sends a request to the home region's address, where only a stand-in takes it out of the region.
    async fn ask_home(&self, request: &[u8]) -> Delivery {
        Box::pin(self.deliver(FlowPath::StandIn, HOME, elapsed(), request)).await
    }

    async fn exchange(&self, resource: &str, token: &str) -> Delivery {
        let target = Target { host: &self.host(HOME), issuer: "", resource };
        self.ask_home(&self.shared.client.exchange(&target, token)).await
    }

    async fn ask_for_grant(&self, issuer: &str, token: &str) -> Option<String> {
        let request = self.shared.client.ask_for_grant(&self.host(HOME), issuer, token);
        self.ask_home(&request).await.token()
    }

    /// Gets a border grant, and redeems it. Returns the grant and its delivery if that yields a token.
    async fn cross(&self, region: usize, token: &str) -> Option<(String, Delivery)> {
        let began = elapsed();
        let host = self.host(region);
        let grant = self.ask_for_grant(&format!("https://{host}"), token).await?;
        let request = self.shared.client.redeem(&host, RESOURCE, &grant);
        let redeemed = self.deliver(FlowPath::BorderGrant, region, began, &request).await;
        redeemed.token().map(|_| (grant, redeemed))
    }

    /// Gets a token for the service that runs in the US too, and introspects it there.
    async fn introspect_abroad(&self, global: &str) {
        let began = elapsed();
        let billing = self.exchange(BILLING, global).await;
        // A stand-in's copy has no `introspect_in`.
        let Some(token) = billing.token().filter(|_| billing.receiver == HOME) else { return };
        let request = self.shared.client.introspect(&self.host(ABROAD), &token);
        let asked = self.deliver(FlowPath::Introspection, ABROAD, began, &request).await;
        let body =
            asked.answer.and_then(|answer| serde_json::from_slice::<Value>(&answer.body).ok());
        let is_active = body.is_some_and(|body| body.get("active") == Some(&Value::Bool(true)));
        self.note_if(is_active, Crossing::Introspection);
    }

    /// Sends a request to the gateway of `region`, if the document there lets it share the home region's API
    /// host. The gateway shows the token to its node in order to find the user's home.
    async fn pass_gateway(&self, region: usize, global: &str) {
        let machine = self.receiver(region);
        let gateway = self.entry(machine, HOME).and_then(|home| home.roles.gateway);
        let Some((gateway, own)) = gateway.zip(self.entry(machine, region)) else { return };
        let is_named = gateway.forwarded_by.iter().any(|(name, jurisdiction)| {
            name.as_str() == self.shared.host(region) && *jurisdiction == own.profile.jurisdiction
        });
        if is_named {
            let target = Target { host: &self.host(region), issuer: "", resource: RESOURCE };
            let request = self.shared.client.check_with_exchange(&target, global);
            let asked = self.deliver(FlowPath::Gateway, region, elapsed(), &request).await;
            self.note_if(asked.has_reached(NEIGHBOUR), Crossing::Gateway);
        }
    }

    /// Takes the forms that nodes have posted to their addresses.
    async fn deliver_logouts(&self) {
        for PostedForm { at, url, body } in self.shared.provider.take_posted_forms() {
            let is_addressed =
                |region: &usize| url == format!("https://{}/logout", self.host(*region));
            let Some(region) = [ABROAD, NEIGHBOUR].into_iter().find(is_addressed) else {
                self.judge_for_server(FlowPath::ForwardedLogout, &url, &body);
                continue;
            };
            let form = String::from_utf8_lossy(&body);
            let request = request::post(&self.host(region), "/logout", None, &form);
            let forwarded = self.deliver(FlowPath::ForwardedLogout, region, at, &request).await;
            self.note_if(forwarded.has_reached(NEIGHBOUR), Crossing::Logout);
        }
    }
}

/// Returns whether a grant has the derived value that the guarantee excepts.
fn has_age(grant: &str) -> bool {
    UnverifiedJws::parse(grant).is_ok_and(|jws| jws.payload().get("age_over_18").is_some())
}
