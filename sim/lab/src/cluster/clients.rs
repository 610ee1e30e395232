//! Clients that use a region all the time, whatever happens to its machines.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread::park_timeout,
    time::Duration,
};

use super::{
    http::{Answer, exchange_of, post},
    wait_until,
};
use crate::load::{SHORT_PAUSE, Threads};

/// The longest time for which a region may refuse a client while it grows.
const REFUSED_SECONDS_MAX: u64 = 10;

/// A client that exchanges a token and asks about the result, until this value is dropped. It asks
/// one machine after the other, as behind a load balancer. It fails the test if none of them serves
/// it within ten seconds.
pub struct Clients {
    region: Arc<Region>,
    caller: Threads,
}

#[derive(Default)]
struct Region {
    /// Where clients reach the machines.
    machines: Mutex<Vec<String>>,
    /// How often the client got what it wanted.
    served: AtomicUsize,
}

impl Clients {
    /// Starts the client with the public address of one machine, and a global token.
    pub fn start(machine: String, subject: String) -> Self {
        let region = Arc::new(Region { machines: Mutex::new(vec![machine]), ..Region::default() });
        let shared = Arc::clone(&region);
        let caller = Threads::start(SHORT_PAUSE, move || shared.take_turn(&subject));
        Self { region, caller }
    }

    /// Adds a machine to the load balancer.
    pub fn add(&self, machine: String) {
        self.region.machines.lock().unwrap().push(machine);
    }

    /// Waits until the client is served again.
    pub fn are_served(&self) {
        let count = || self.region.served.load(Ordering::Relaxed);
        // The first answers may have been on their way.
        let enough = count() + 2;
        wait_until("a client that is served", || {
            self.caller.check();
            count() >= enough
        });
    }

    /// Ends the client, and fails the test if it was refused for too long.
    pub fn stop(self) {
        self.caller.stop();
    }
}

impl Region {
    fn take_turn(&self, subject: &str) {
        let issued = self.ask("/token", &exchange_of(subject));
        let token = issued.json["access_token"].as_str().unwrap();
        let known = self.ask("/introspect", &[("token", token)]);
        assert_eq!(known.json["active"], true, "{known:?}");
        self.served.fetch_add(1, Ordering::Relaxed);
    }

    /// The answer of the first machine that has one. If none has, the client waits for the shortest
    /// `Retry-After`. The waits are added up, not measured, so a pause of the machine does not count.
    fn ask(&self, path: &str, form: &[(&str, &str)]) -> Answer {
        let mut waited = 0;
        loop {
            let machines = self.machines.lock().unwrap().clone();
            let mut refused = Vec::new();
            for machine in machines {
                match post(machine.as_str(), path, form) {
                    Ok(answer) if answer.status == 200 => return answer,
                    other => refused.push(other),
                }
            }
            assert!(
                waited < REFUSED_SECONDS_MAX,
                "{path} is refused after {waited} s: {refused:#?}"
            );
            let retry_after = |answer: &Answer| answer.header("retry-after").parse::<u64>().ok();
            let seconds = refused.iter().flatten().filter_map(retry_after).min().unwrap_or(1);
            park_timeout(Duration::from_secs(seconds));
            waited += seconds;
        }
    }
}
