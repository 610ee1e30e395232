//! The clients of the three regions, and the count of what has failed for them.
//!
//! A request is sent once, to the region's load balancer if it has one. It fails unless the answer is
//! 200, and unless an introspection says "active". Two cases are counted apart, and no other:
//!
//! - The users of the region with a stand-in follow it as the client libraries do. While an evacuation
//!   or a return spreads, both regions can send a request on to the other one, as `operate/update.md` says.
//! - If the whole machine stands still, deadlines pass and views become stale. The time in which a
//!   stopping node waits for HAProxy passes too. That excuses a missing answer, or 502 to 504.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use exequatur_core::oauth::GRANT_JWT_BEARER;
use exequatur_dev::kit::blocking_http_client;
use exequatur_lab::{
    cluster::{
        http::{Answer, CLIENT, SECRET, exchange_of, refresh_of, wall_seconds},
        wait_until,
    },
    harness::{files::REGIONS, process::require},
    load::{Threads, request::encode_form},
};
use exequatur_testkit::http::{FORM, basic};

use super::{AP, EU, US};

/// The time after a standstill in which it still excuses a request: the default of
/// `revocation.max_staleness`, within which the nodes must have a leader and a fresh view again.
const RECOVERY_SECONDS: u64 = 10;
/// The rounds that each client completes between two steps of the update.
const ROUNDS: usize = 3;
/// The time between two rounds of a client. It is shorter than a restart, and leaves six nodes without
/// optimisation enough of two cores.
const PAUSE: Duration = Duration::from_millis(250);

pub(super) type Form<'a> = [(&'a str, &'a str)];
type Sender = dyn Fn(&str, &Form<'_>) -> Answer + Send + Sync;

/// An issuer as its clients reach it.
#[derive(Clone)]
pub(super) struct Endpoint(Arc<Sender>);

impl Endpoint {
    /// `ca` certifies the listener, or is `None` for plain HTTP. `prefix` is the path of the issuer.
    pub(super) fn new(address: SocketAddr, ca: Option<&str>, prefix: &str) -> Self {
        let client = require(blocking_http_client(ca));
        let base = format!("{}://{address}{prefix}", if ca.is_some() { "https" } else { "http" });
        Self(Arc::new(move |path, form| {
            let body = encode_form(form);
            let request = client.post(format!("{base}{path}")).header("Content-Type", FORM);
            let request = request.header("Authorization", basic(CLIENT, SECRET)).body(body);
            let answer = request.send().and_then(|response| {
                Ok(Answer::new(response.status().as_u16(), Vec::new(), response.text()?))
            });
            answer.unwrap_or_else(|error| Answer::new(0, Vec::new(), format!("{error:?}")))
        }))
    }

    /// Sends a form once. The status is 0 if no answer arrives.
    pub(super) fn post(&self, path: &str, form: &Form<'_>) -> Answer {
        self.0(path, form)
    }
}

/// Where the clients find the regions.
#[derive(Clone)]
pub(super) struct Endpoints {
    pub(super) regions: [Endpoint; 3],
    /// The first region, as the stand-in of the second.
    pub(super) stand_in: Endpoint,
}

/// Clients that run until this value is dropped.
pub(super) struct Load {
    shared: Arc<Shared>,
    threads: Threads,
}

struct Shared {
    endpoints: Endpoints,
    /// A global token of a user of each region.
    subjects: [String; 3],
    /// The newest refresh token of a login at the first region.
    login: Mutex<String>,
    /// The rounds that each of [`CLIENTS`] has completed.
    rounds: [AtomicUsize; CLIENTS.len()],
    served: AtomicUsize,
    /// Requests without the expected answer, each with the second in which it ended.
    failed: Mutex<Vec<(u64, Failure)>>,
    /// Requests that both regions have sent on during a switch.
    between: AtomicUsize,
    /// Counts the beginnings and the ends of switches, so it is odd during one.
    switches: AtomicUsize,
    /// The first and the last second of each standstill.
    standstills: Mutex<Vec<(u64, u64)>>,
    /// The last second in which the machine was seen to run.
    watched_until: AtomicU64,
}

#[derive(Debug)]
struct Failure {
    #[expect(dead_code, reason = "a failed test prints it")]
    request: &'static str,
    answer: Answer,
}

const CLIENTS: [fn(&Shared) -> Option<()>; 5] = [
    |shared| shared.exchange_at_home(EU),
    |shared| shared.exchange_at_home(AP),
    Shared::refresh,
    Shared::cross_the_border,
    Shared::follow_the_region,
];

impl Load {
    pub(super) fn start(endpoints: Endpoints, subjects: [String; 3], login: String) -> Self {
        let shared = Arc::new(Shared {
            endpoints,
            subjects,
            login: Mutex::new(login),
            rounds: Default::default(),
            served: AtomicUsize::new(0),
            failed: Mutex::default(),
            between: AtomicUsize::new(0),
            switches: AtomicUsize::new(0),
            standstills: Mutex::default(),
            watched_until: AtomicU64::new(wall_seconds()),
        });
        let watched = Arc::clone(&shared);
        let mut threads = Threads::start(PAUSE, move || watched.watch_the_machine());
        for (number, round) in CLIENTS.into_iter().enumerate() {
            let shared = Arc::clone(&shared);
            threads.spawn(PAUSE, move || {
                if round(&shared).is_some() {
                    shared.rounds[number].fetch_add(1, SeqCst);
                }
            });
        }
        Self { shared, threads }
    }

    /// Waits until every client has completed some more rounds, and checks that no request has failed.
    #[track_caller]
    pub(super) fn assert_served(&self, step: &str) {
        let rounds = || self.shared.rounds.iter().map(|count| count.load(SeqCst));
        let before: Vec<usize> = rounds().collect();
        wait_until("clients that are served", || {
            self.shared.assert_no_failure(step);
            self.threads.check();
            rounds().zip(&before).all(|(now, before)| now >= before + ROUNDS)
        });
    }

    /// Runs an evacuation or a return. `change` must end only when every machine knows of it.
    pub(super) fn switch(&self, change: impl FnOnce()) {
        self.shared.switches.fetch_add(1, SeqCst);
        change();
        self.shared.switches.fetch_add(1, SeqCst);
    }

    /// Ends the clients, checks that no request has failed, and returns the counts as a sentence.
    pub(super) fn finish(self) -> String {
        let Self { shared, threads } = self;
        threads.stop();
        shared.watch_the_machine();
        shared.assert_no_failure("the end");
        format!(
            "{} requests were served and 0 failed. {} fell between the regions in {} switches, and {} \
             were lost in {} standstills of the machine.",
            shared.served.load(SeqCst),
            shared.between.load(SeqCst),
            shared.switches.load(SeqCst) / 2,
            shared.failed.lock().unwrap().len(),
            shared.standstills.lock().unwrap().len(),
        )
    }
}

impl Shared {
    /// Notes a standstill if more than a whole second has passed since the last call.
    fn watch_the_machine(&self) {
        let now = wall_seconds();
        let last = self.watched_until.load(SeqCst);
        if now > last + 1 {
            self.standstills.lock().unwrap().push((last, now));
        }
        self.watched_until.store(now, SeqCst);
    }

    #[track_caller]
    fn assert_no_failure(&self, step: &str) {
        // A later failure waits for its judgement, because its standstill may not be noted yet.
        let watched_until = self.watched_until.load(SeqCst);
        let standstills = self.standstills.lock().unwrap().clone();
        let is_excused = |second: u64, failure: &Failure| {
            let mut periods = standstills.iter().map(|(from, to)| *from..=to + RECOVERY_SECONDS);
            [0, 502, 503, 504].contains(&failure.answer.status)
                && periods.any(|period| period.contains(&second))
        };
        let failed: Vec<String> = (self.failed.lock().unwrap().iter())
            .filter(|(second, failure)| *second <= watched_until && !is_excused(*second, failure))
            .map(|(second, failure)| format!("{second}: {failure:?}"))
            .collect();
        assert!(failed.is_empty(), "requests have failed at {step}:\n{}", failed.join("\n"));
    }

    /// Counts an answer, and returns it if it is the expected one.
    fn count(&self, request: &'static str, answer: Answer) -> Option<Answer> {
        if answer.status == 200 && answer.json["active"] != false {
            self.served.fetch_add(1, SeqCst);
            return Some(answer);
        }
        self.failed.lock().unwrap().push((wall_seconds(), Failure { request, answer }));
        None
    }

    /// Counts the answer of a token endpoint, and asks its issuer about the token.
    fn use_token(&self, request: &'static str, issuer: &Endpoint, answer: Answer) -> Option<()> {
        let issued = self.count(request, answer)?;
        let known = issuer.post("/introspect", &[("token", issued.member("access_token"))]);
        self.count("an introspection", known).map(drop)
    }

    fn exchange_at_home(&self, region: usize) -> Option<()> {
        let home = &self.endpoints.regions[region];
        let answer = home.post("/token", &exchange_of(&self.subjects[region]));
        self.use_token("an exchange", home, answer)
    }

    fn refresh(&self) -> Option<()> {
        let home = &self.endpoints.regions[EU];
        let mut login = self.login.lock().unwrap();
        let answer = home.post("/token", &refresh_of(&login));
        if answer.status == 200 {
            *login = answer.member("refresh_token").to_owned();
        }
        self.use_token("a refresh", home, answer)
    }

    fn cross_the_border(&self) -> Option<()> {
        let [home, _, abroad] = &self.endpoints.regions;
        let grant = self.count("a grant", ask_for_grant(home, &self.subjects[EU]))?;
        self.use_token("a redemption", abroad, redeem(abroad, &grant))
    }

    /// Asks the region, its stand-in if the region is out of service or down, and the region once more
    /// if the stand-in does not serve.
    fn follow_the_region(&self) -> Option<()> {
        let Endpoints { regions: [_, home, _], stand_in } = &self.endpoints;
        let form = exchange_of(&self.subjects[US]);
        let switches = self.switches.load(SeqCst);
        let is_out = |answer: &Answer| answer.error_id() == "region_out_of_service";
        let answer = home.post("/token", &form);
        if !matches!(answer.status, 0 | 503) {
            return self.use_token("an exchange at the region with a stand-in", home, answer);
        }
        let answer = stand_in.post("/token", &form);
        if answer.error_id() != "stand_in_not_asked" {
            return self.use_token("an exchange at the stand-in", stand_in, answer);
        }
        let answer = home.post("/token", &form);
        let is_in_switch = switches % 2 == 1 || switches != self.switches.load(SeqCst);
        if is_in_switch && is_out(&answer) {
            self.between.fetch_add(1, SeqCst);
            return None;
        }
        self.use_token("an exchange that the stand-in has sent back", home, answer)
    }
}

/// Asks for a grant that leads to the third region.
pub(super) fn ask_for_grant(home: &Endpoint, subject: &str) -> Answer {
    let target = format!("https://{}.id.example", REGIONS[AP].name);
    home.post("/token", &[&exchange_of(subject)[..], &[("audience", &target)]].concat())
}

pub(super) fn redeem(abroad: &Endpoint, grant: &Answer) -> Answer {
    let form = [("grant_type", GRANT_JWT_BEARER), ("assertion", grant.member("access_token"))];
    abroad.post("/token", &form)
}
