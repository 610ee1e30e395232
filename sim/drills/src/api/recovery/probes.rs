//! Requests that go to one machine, past the proxies: those that must be refused for ever, and those
//! that cross a border.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    ops::ControlFlow,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_dev::kit::{Authority, http_client};
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Parties},
    load::{
        Pacing, Tasks, closed_loop,
        request::{SecretClient, client_credentials_body, grant_body, redemption_body, token_body},
    },
    network::Namespace,
    services::RESOURCE,
};
use exequatur_platform::sync::lock;
use reqwest::{Client, header::HOST};
use serde_json::Value;

use super::{
    super::{
        HOME, MACHINES, OTHER, THIRD,
        users::{body_of, log_in, send, with_form},
    },
    page::machine_name,
};

/// The pause between two rounds of attempts at one machine.
const EVERY: Duration = Duration::from_millis(250);
/// The name of the stand-in's address among the machines.
pub(super) const STAND_IN_NAME: &str = "the stand-in";
/// The answer to an attempt that has succeeded.
pub(super) const ACCEPTED: &str = "accepted";
/// The answer about a token that is not active.
const INACTIVE: &str = "not active";

/// An issuer at one machine.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) name: &'static str,
    /// The region whose users it serves.
    region: &'static str,
    url: String,
    host: String,
}

/// Something that the home region withdraws.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Withdrawal {
    BlockBeforeBackup,
    BlockAfterBackup,
    RevokedToken,
    RemovedClient,
}

/// The objects of the withdrawals of one round.
#[derive(Clone)]
pub(super) struct Withdrawn {
    /// The numbers of two users at the provider.
    pub(super) blocked_before: u64,
    pub(super) blocked_after: u64,
    pub(super) token: String,
    pub(super) client: SecretClient,
}

/// The number of attempts, by the name of the endpoint, the withdrawal and the answer.
pub(super) type Tally = BTreeMap<(&'static str, Withdrawal, String), usize>;

/// The endpoints of the federation, and a client for them.
#[derive(Clone)]
pub(super) struct Probes {
    http: Client,
    parties: Parties,
    /// The machines of the home region.
    pub(super) machines: [Endpoint; 3],
    stand_in: Endpoint,
    /// The stand-in's region, with its own issuer.
    other: Endpoint,
    third: Endpoint,
}

/// A client that tries all that was withdrawn at one endpoint.
struct Watcher {
    probes: Probes,
    at: Endpoint,
    withdrawn: Withdrawn,
    tally: Arc<Mutex<Tally>>,
}

impl Watcher {
    async fn try_all(&self) {
        for withdrawal in Withdrawal::ALL {
            let answer = self.probes.attempt(&self.at, &self.withdrawn, withdrawal).await;
            *lock(&self.tally).entry((self.at.name, withdrawal, answer)).or_default() += 1;
        }
    }
}

impl Withdrawal {
    pub(super) const ALL: [Self; 4] =
        [Self::BlockBeforeBackup, Self::BlockAfterBackup, Self::RevokedToken, Self::RemovedClient];

    /// Returns whether an answer is the refusal that this withdrawal causes. A machine that is down or
    /// out of service serves nothing either, which says nothing about the withdrawal.
    pub(super) fn is_refusal(self, answer: &str) -> bool {
        answer.contains(match self {
            Self::BlockBeforeBackup | Self::BlockAfterBackup => "`subject_blocked`",
            Self::RevokedToken => INACTIVE,
            Self::RemovedClient => "`client_authentication_failed`",
        })
    }
}

impl Probes {
    pub(super) fn new(lab: &DrillLab, authority: &Authority) -> Result<Self, LabError> {
        let endpoint = |machine: usize, address: SocketAddr| Endpoint {
            name: machine_name(machine),
            region: lab.name(machine),
            url: format!("https://{address}"),
            host: lab.host(machine).to_owned(),
        };
        let network = lab.network()?;
        let across = |to| network.lead_across((HOME, to), &Namespace::default(), lab.public(to));
        let other = endpoint(OTHER, across(OTHER)?);
        let region = lab.name(HOME);
        let url = format!("{}/for/{region}", other.url);
        Ok(Self {
            http: http_client(Some(&authority.pem))?,
            parties: lab.parties.clone(),
            machines: MACHINES.map(|machine| endpoint(machine, lab.public(machine).address)),
            stand_in: Endpoint { name: STAND_IN_NAME, region, url, host: other.host.clone() },
            other,
            third: endpoint(THIRD, across(THIRD)?),
        })
    }

    /// Tries all that was withdrawn at each machine of the home region and at the stand-in, until the
    /// result is stopped or dropped.
    pub(super) fn watch(&self, withdrawn: &Withdrawn, tally: &Arc<Mutex<Tally>>) -> Tasks {
        let mut tasks = Tasks::default();
        for at in self.machines.iter().chain([&self.stand_in]) {
            let watcher = Watcher {
                probes: self.clone(),
                at: at.clone(),
                withdrawn: withdrawn.clone(),
                tally: Arc::clone(tally),
            };
            tasks.spawn(closed_loop(Pacing::Pause(EVERY), async move || {
                watcher.try_all().await;
                ControlFlow::Continue(())
            }));
        }
        tasks
    }

    /// Tries to use what is withdrawn. Returns [`ACCEPTED`], or else what the endpoint did.
    pub(super) async fn attempt(
        &self,
        at: &Endpoint,
        withdrawn: &Withdrawn,
        withdrawal: Withdrawal,
    ) -> String {
        let result = match withdrawal {
            Withdrawal::BlockBeforeBackup => {
                self.exchange(at, withdrawn.blocked_before).await.err()
            }
            Withdrawal::BlockAfterBackup => self.exchange(at, withdrawn.blocked_after).await.err(),
            Withdrawal::RevokedToken => self.check_active(at, &withdrawn.token).await.err(),
            Withdrawal::RemovedClient => self.own_token(at, &withdrawn.client).await.err(),
        };
        result.unwrap_or_else(|| ACCEPTED.to_owned())
    }

    /// Returns a token for a user who has just logged in, so that only a block refuses the user.
    pub(super) async fn exchange(&self, at: &Endpoint, user: u64) -> Result<String, String> {
        let form = log_in(&self.parties, at.region, Some(user))?;
        self.token(at, &self.parties.client, form).await
    }

    /// Returns a token that a client gets for itself.
    pub(super) async fn own_token(
        &self,
        at: &Endpoint,
        client: &SecretClient,
    ) -> Result<String, String> {
        self.token(at, client, client_credentials_body(RESOURCE)).await
    }

    /// Lets a user leave the home region by one of its machines, and another user enter it there.
    pub(super) async fn cross_borders(&self, machine: &Endpoint) -> Result<(), String> {
        let Parties { provider, client } = &self.parties;
        for (from, to) in [(machine, &self.other), (&self.third, machine)] {
            let global = provider.mint(from.region).map_err(|error| error.to_string())?;
            let form = grant_body(&format!("https://{}", to.host), &global);
            let closed = |why: String| format!("from {} to {}: {why}", from.region, to.region);
            let grant = self.token(from, client, form).await.map_err(closed)?;
            self.token(to, client, redemption_body(RESOURCE, &grant)).await.map_err(closed)?;
        }
        Ok(())
    }

    async fn check_active(&self, at: &Endpoint, token: &str) -> Result<(), String> {
        let answer = self.post(at, "/introspect", &self.parties.client, token_body(token)).await?;
        match answer.get("active").and_then(Value::as_bool) {
            Some(true) => Ok(()),
            Some(false) => Err(INACTIVE.to_owned()),
            None => Err(format!("the answer of {} lacks `active`", at.name)),
        }
    }

    async fn token(
        &self,
        at: &Endpoint,
        client: &SecretClient,
        form: String,
    ) -> Result<String, String> {
        let answer = self.post(at, "/token", client, form).await?;
        let token = answer.get("access_token").and_then(Value::as_str);
        token.map(str::to_owned).ok_or_else(|| format!("the answer of {} has no token", at.name))
    }

    async fn post(
        &self,
        at: &Endpoint,
        path: &str,
        client: &SecretClient,
        form: String,
    ) -> Result<Value, String> {
        let request = self.http.post(format!("{}{path}", at.url)).header(HOST, &at.host);
        let body = body_of(at.name, send(with_form(request, client, form)).await)?;
        serde_json::from_str(&body).map_err(|_| format!("the answer of {} is not JSON", at.name))
    }
}
