//! The rows about chains of calls: the cost of exchanging a token that a service has received, and
//! the time until one revocation has marked the tokens of many chains.

use std::{
    io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use exequatur_audit::Frontier;
use exequatur_cluster::consensus::SharedLedger;
use exequatur_core::{
    fixed::List,
    region::{RegionId, RegionNumber},
    time::Ttl,
};
use exequatur_ledger::{
    Mode, Revoke, Target as Revoked,
    trailer::{Ancestor, ClientReference, Trailer},
};
use exequatur_platform::clock::{Clock, SystemClock};
use exequatur_revocation::{Cascade, SharedView, ViewAge};
use exequatur_store::{
    Append, Binding, IssuedToken, Location, LogId, OpenMode, OutboxKey, RowMac, create, open,
};
use exequatur_verify::status_list::{ListId, StatusReference};
use serde_json::Value;

use super::{
    error::RunError,
    load::{self, Requests},
    report::{median, number},
    request::Target,
    rows::{Generator, Method, PAIRS, Server, TOKEN_ANSWER, window},
};

/// The services of a chain. Each calls the next one.
pub(crate) const SERVICES: [&str; 5] = [
    "https://api.eu.example/chain/1",
    "https://api.eu.example/chain/2",
    "https://api.eu.example/chain/3",
    "https://api.eu.example/chain/4",
    "https://api.eu.example/chain/5",
];
/// Number of chains whose latency is measured.
const ROUNDS: usize = 301;
/// Number of chains that one revocation ends.
const CHAINS: u32 = 10_000;
/// Number of chains that are saved at once.
const CHAINS_AT_ONCE: u32 = 200;
/// The status list of the tokens.
const LIST: ListId = ListId::new(1);

impl Generator<'_> {
    /// Measures windows with new global tokens, and with new tokens of the first service, in turn.
    /// All are exchanged for tokens of services that call others, so the region stores the same data
    /// for each. Returns the cost of a call over that of an exchange of a global token.
    pub(crate) async fn calls(&self, node: &Server<'_>) -> Result<f64, RunError> {
        const ROW: &str = "call";
        let [first, ..] = SERVICES.map(|resource| Target { resource, ..node.target });
        let (mut ratios, mut fastest) = (Vec::new(), None);
        for _ in 0..PAIRS {
            // Prepare both windows first, so that they follow each other at once.
            let count = self.needed(fastest.map_or(self.ceiling, |rate: u64| rate + rate / 4));
            let calls =
                self.load(node, Requests::Once(self.received(node, count).await?), TOKEN_ANSWER);
            let globals = Requests::Once(self.fresh(Method::Secret, &first, count)?);
            let globals = self.load(node, globals, TOKEN_ANSWER);
            let global = window(ROW, node, &globals).await?.shown("global token");
            let call = window(ROW, node, &calls).await?.shown(ROW);
            fastest = fastest.max(Some(global.max(call)));
            ratios.push(number(global) / number(call.max(1)));
        }
        Ok(median(ratios))
    }

    /// Gets tokens for the first service, each of another user, and returns its requests for tokens
    /// for the second one.
    async fn received(&self, node: &Server<'_>, count: u64) -> Result<Arc<[Vec<u8>]>, RunError> {
        let [first, second, ..] = SERVICES.map(|resource| Target { resource, ..node.target });
        let connections = usize::from(self.plan.connections);
        let each = usize::try_from(count).unwrap_or(usize::MAX) / connections + 1;
        let exchanges = count + u64::from(self.plan.connections);
        let exchanges = self.fresh(Method::Secret, &first, exchanges)?;
        let answers = load::gather_answers(node.address, &exchanges, connections, each).await?;
        let service = &self.parties.resource_server;
        Ok(answers.iter().map(|answer| service.exchange(&second, &token_in(answer))).collect())
    }

    /// Measures chains of five hops, each in turn with five chains of one hop, one request after the
    /// other. Returns the time of the long chains over that of the others.
    pub(crate) async fn chain_of_five(&self, node: &Server<'_>) -> Result<f64, RunError> {
        let (mut chains, mut singles) = (Vec::new(), Vec::new());
        let [first, rest @ ..] = SERVICES.map(|resource| Target { resource, ..node.target });
        for _ in 0..ROUNDS {
            let requests = self.fresh(Method::Secret, &first, 5)?;
            let started = Instant::now();
            for request in requests.iter() {
                load::ask(node.address, request).await?;
            }
            singles.push(started.elapsed());
            let begins = self.fresh(Method::Secret, &first, 1)?;
            let begins = begins.first().map(Vec::as_slice).unwrap_or_default();
            let started = Instant::now();
            let mut token = token_in(&load::ask(node.address, begins).await?);
            for service in &rest {
                let request = self.parties.resource_server.exchange(service, &token);
                token = token_in(&load::ask(node.address, &request).await?);
            }
            chains.push(started.elapsed());
        }
        let [chains, singles] = [chains, singles].map(|times| median(times).as_secs_f64());
        Ok(chains / singles)
    }
}

fn token_in(answer: &[u8]) -> String {
    let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
    answer.get("access_token").and_then(Value::as_str).unwrap_or_default().to_owned()
}

/// Returns the time until the revocation of a client has marked the tokens of all chains that it
/// began. No node runs: this is the work of a node of the region, with a database of this run.
pub(crate) async fn revoke_chains(directory: &Path) -> Result<Duration, RunError> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::start());
    let expires_at = clock.now().plus(Ttl::from_seconds(3_600));
    let region = RegionId::new("eu-central").map_err(io::Error::other)?;
    let owner = RegionNumber::FIRST;
    let location = Location::Sqlite { path: directory.join("chains.db") };
    let binding = Binding::of_node(region, LogId(1));
    create(&location, &binding).await.map_err(io::Error::other)?;
    let store = open(&location, &binding, OpenMode::Write).await.map_err(io::Error::other)?;
    let length = u32::try_from(SERVICES.len()).unwrap_or(1);
    for begin in (0..CHAINS).step_by(usize::try_from(CHAINS_AT_ONCE).unwrap_or(1)) {
        let chains = begin..begin + CHAINS_AT_ONCE;
        let tokens = chains.flat_map(|chain| (0..length).map(move |hop| (chain * length, hop)));
        let rows = tokens.map(|(first, hop)| Append {
            recorded_at: expires_at,
            issued: Some(IssuedToken {
                list_id: LIST.bits(),
                index: first + hop,
                expires_at,
                trailer: trailer(owner, first, hop).to_bytes(),
                kid: None,
                abroad: false,
                mac: RowMac::default(),
            }),
            ..Append::default()
        });
        store.append(&Frontier::empty(), rows.collect()).await.map_err(io::Error::other)?;
    }
    let view = Arc::new(SharedView::new(owner, SharedLedger::empty()));
    let age = Arc::new(ViewAge::of_member(Arc::clone(&clock)));
    let mut cascade = Cascade::new(store, Arc::clone(&view), age, clock, None);
    cascade.look().await.map_err(io::Error::other)?;
    let target = Revoked::Client(client(owner, 0).number);
    let revoke = Revoke { owner, target, mode: Mode::Cutoff, expires_at };
    let started = Instant::now();
    view.hold([(OutboxKey { receipt: [1; 16], position: 0 }, revoke)]);
    cascade.look().await.map_err(io::Error::other)?;
    let took = started.elapsed();
    let last = StatusReference { list: LIST, index: CHAINS * length - 1 };
    if view.current().is_marked(last) {
        return Ok(took);
    }
    Err(io::Error::other("the revocation did not mark the last token").into())
}

/// Returns the client that got the token with this number in a chain.
const fn client(region: RegionNumber, hop: u32) -> ClientReference {
    ClientReference { region: Some(region), number: 100 + hop }
}

/// Returns the sealed data of a token, which names all tokens before it. `first` is the index of
/// the first token of its chain.
fn trailer(region: RegionNumber, first: u32, hop: u32) -> Trailer {
    let ancestors = (0..hop).rev().map(|hop| Ancestor {
        region,
        status: StatusReference { list: LIST, index: first + hop },
        client: client(region, hop),
    });
    let ancestors = List::new(ancestors.collect()).unwrap_or_default();
    Trailer { home: Some(region), client: client(region, hop), ancestors, ..Trailer::default() }
}
