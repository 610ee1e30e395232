//! The two balancers of the home region. Each checks the nodes and the stand-ins by itself, and decides as
//! the balancer of `exequatur-dev` does.

use std::{convert::Infallible, time::Duration};

use exequatur_dev::kit::routing::{Check, Checks, NodeChecks, RequestKind, Route, route};
use exequatur_lab::load::request::get;
use futures_util::future::{join, join_all};
use tokio::time::{sleep, timeout};

use super::{HOME, OneAddress, Reply, STAND_INS, forwarded};
use crate::world::{
    faults::Fault,
    gateway::{host, name, send_to},
    invariants::sent_abroad,
    lock,
    region::{OPERATIONS_PORT, PUBLIC_PORT},
    sites::one_way_ms,
    time::elapsed,
};

/// The region at whose site each balancer runs. It shares that region's links, and is lost with it.
const SITES: [usize; 2] = [HOME, 2];
/// The pause between two checks of a server, and the time limit of one.
const CHECK_EVERY: Duration = Duration::from_secs(1);
const CHECK_MAX: Duration = Duration::from_secs(2);

/// The reason why a request to the address has no answer of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unanswered {
    /// No node has received it.
    NotDelivered,
    /// A node may have acted on it.
    Lost,
}

/// An address that a balancer checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Probe {
    /// `/readyz` of a machine.
    Ready(usize),
    /// `/in-service` of a machine.
    InService(usize),
    /// `/in-service` at the address of a stand-in, whose own balancer chooses the machine.
    StandIn(usize),
}

impl OneAddress {
    /// Runs the checks of both balancers.
    pub(super) async fn run_balancers(&self) -> Infallible {
        let of_nodes = self.machines_of(HOME).into_iter();
        let of_nodes =
            of_nodes.flat_map(|machine| [Probe::Ready(machine), Probe::InService(machine)]);
        let probes: Vec<Probe> = of_nodes.chain(STAND_INS.map(Probe::StandIn)).collect();
        let run = |balancer| {
            join_all(probes.iter().map(move |probe| self.keep_checking(balancer, *probe)))
        };
        join(run(0), run(1)).await;
        std::future::pending().await
    }

    async fn keep_checking(&self, balancer: usize, probe: Probe) {
        loop {
            let has_passed = timeout(CHECK_MAX, self.passes(balancer, probe)).await == Ok(true);
            // A balancer that starts again knows nothing.
            let check = match (self.is_running(balancer), has_passed) {
                (false, _) => Check::Pending,
                (true, true) => Check::Passed,
                (true, false) => Check::Failed,
            };
            self.checks.borrow_mut().insert((balancer, probe), check);
            self.pause(CHECK_EVERY).await;
        }
    }

    async fn passes(&self, balancer: usize, probe: Probe) -> bool {
        let in_service = get(&host(HOME), "/in-service");
        let (machine, port, request) = match probe {
            Probe::Ready(machine) => (machine, OPERATIONS_PORT, get("localhost", "/readyz")),
            Probe::InService(machine) => (machine, PUBLIC_PORT, in_service),
            Probe::StandIn(region) => {
                (self.shared.machine_of(region), PUBLIC_PORT, forwarded(HOME, region, &in_service))
            }
        };
        let answer = self.across(balancer, machine, send_to(&self.shared, machine, port, &request));
        matches!(answer.await, Ok(Ok(answer)) if (200..300).contains(&answer.status))
    }

    /// Returns whether a fault lasts that `concerns` selects.
    fn has_fault(&self, concerns: impl Fn(Fault) -> bool) -> bool {
        let now = elapsed();
        let faults = lock(&self.shared.faults);
        faults
            .iter()
            .any(|planned| (planned.from..planned.until).contains(&now) && concerns(planned.fault))
    }

    fn is_running(&self, balancer: usize) -> bool {
        let region = site(balancer);
        !self.has_fault(|fault| fault == Fault::RegionLost { region })
    }

    /// Exchanges a request and its answer over the link between a balancer and a machine.
    async fn across<T>(
        &self,
        balancer: usize,
        machine: usize,
        exchange: impl Future<Output = T>,
    ) -> Result<T, Unanswered> {
        let (here, there) = (site(balancer), self.region_of(machine));
        let cuts = [Fault::Severed { a: here, b: there }, Fault::Severed { a: there, b: here }];
        let arrives = async || {
            sleep(Duration::from_millis(one_way_ms(here, there))).await;
            self.is_running(balancer) && !self.has_fault(|fault| cuts.contains(&fault))
        };
        if !arrives().await || !self.shared.running().nodes.contains_key(&machine) {
            return Err(Unanswered::NotDelivered);
        }
        let answer = exchange.await;
        if arrives().await { Ok(answer) } else { Err(Unanswered::Lost) }
    }

    /// Sends a request to the home region's address. Its name leads to each balancer in turn, as far as it
    /// runs.
    pub(super) async fn ask_address(&self, request: &[u8]) -> Result<Reply, Unanswered> {
        let next = self.turn.replace(self.turn.get() + 1) % SITES.len();
        self.ask_balancer(if self.is_running(next) { next } else { 1 - next }, request).await
    }

    /// Sends a request through a balancer, which repeats none.
    pub(super) async fn ask_balancer(
        &self,
        balancer: usize,
        request: &[u8],
    ) -> Result<Reply, Unanswered> {
        let text = String::from_utf8_lossy(request);
        let path = text.split(' ').nth(1).unwrap_or_default();
        let (_, body) = text.split_once("\r\n\r\n").unwrap_or_default();
        let kind = RequestKind::of("", path, body.as_bytes());
        let machine = self.choose(balancer, kind).ok_or(Unanswered::NotDelivered)?;
        if self.region_of(machine) != HOME {
            self.check_forwarding(self.region_of(machine), path, body.contains("refresh_token="));
        }
        let reply = self.across(balancer, machine, self.ask_for(HOME, machine, request)).await?;
        reply.ok_or(Unanswered::Lost)
    }

    /// Returns the machine to which a balancer sends a request now.
    fn choose(&self, balancer: usize, kind: RequestKind) -> Option<usize> {
        let mut machines = self.machines_of(HOME);
        let first = usize::try_from(elapsed().as_secs()).ok()?.checked_rem(machines.len())?;
        machines.rotate_left(first);
        let known = self.checks.borrow();
        let check = |probe| known.get(&(balancer, probe)).copied().unwrap_or_default();
        let of_node = |machine: &usize| NodeChecks {
            ready: check(Probe::Ready(*machine)),
            in_service: check(Probe::InService(*machine)),
        };
        let checks = Checks {
            nodes: machines.iter().map(of_node).collect(),
            stand_ins: STAND_INS.map(|region| check(Probe::StandIn(region))).into(),
        };
        match route(kind, &checks) {
            _ if !self.is_running(balancer) => None,
            Route::Home(node) => machines.get(node).copied(),
            Route::StandIn(place) => Some(self.shared.machine_of(*STAND_INS.get(place)?)),
            Route::SavedMetadata | Route::Unavailable => None,
        }
    }

    fn check_forwarding(&self, stand_in: usize, path: &str, is_refresh: bool) {
        let trace = &self.shared.trace;
        let is_explained = self.duties().iter().any(|duty| {
            (duty.home, duty.stand_in) == (HOME, stand_in) && sent_abroad::explains(duty, elapsed())
        });
        let what = match (is_refresh, is_explained) {
            (false, true) => return trace.count("I-F1: forwarded in a duty"),
            (true, _) => "a refresh token".to_owned(),
            (false, false) => format!("a request for {path} without a duty"),
        };
        trace.violated(&sent_abroad::IS, elapsed(), format!("{} gets {what}", name(stand_in)));
    }
}

fn site(balancer: usize) -> usize {
    SITES.get(balancer).copied().unwrap_or(HOME)
}
