//! `make bench-setup`: counts the tutorial, and measures how long a service behind the documented nginx
//! is unavailable in its drill and after a real loss, in which no operator acts.

use std::{env, fs, time::Duration};

use exequatur_lab::load::{SHORT_PAUSE, Threads};
use exequatur_platform::clock::{Clock as _, SystemClock};
use exequatur_testkit::{http::HttpRequest, wait::wait_until};
use serde_json::json;

use super::{
    super::super::tutorial::{CREDENTIALS, HOME, Tutorial, exchange},
    Gateway, Recipe, start_service,
};

/// Returns the longest time in seconds, from `start` on, in which no call succeeded.
fn outage(start: Duration, successes: &[Duration]) -> f64 {
    let later = successes.iter().copied().filter(|at| *at > start);
    let gaps = later
        .clone()
        .zip([start].into_iter().chain(later))
        .map(|(at, last)| at.saturating_sub(last));
    (gaps.max().unwrap().as_secs_f64() * 10.0).round() / 10.0
}

#[test]
fn service_is_served_in_the_drill_and_after_a_loss() {
    let (mut tutorial, failures) = Tutorial::set_up();
    let host = tutorial.host;
    let service = start_service();
    let recipe = Recipe::without_tls((host, HOME).into(), CREDENTIALS, &service);
    let gateway = Gateway::start("nginx", recipe);
    let address = gateway.address;
    let now = || SystemClock::start().moment().boottime;
    // The client keeps its token until the gateway refuses it.
    let mut token = String::new();
    let mut call = move || {
        let request = HttpRequest::new("GET", "/orders?x=1");
        let answer = request.header("Authorization", &format!("Bearer {token}")).try_send(address);
        let status = answer.map_or(0, |answer| answer.status);
        if status == 401 {
            token = exchange(host).unwrap_or_default();
        }
        (status == 200).then(&now)
    };
    wait_until("the service", || call().is_some());

    let client = Threads::start(SHORT_PAUSE, call.clone());
    let start = now();
    let report = tutorial.run_drill();
    let successes: Vec<_> = client.stop().into_iter().flatten().chain([now()]).collect();
    let in_drill = outage(start, &successes);

    wait_until("the service", || call().is_some());
    drop(tutorial.jobs.remove(&tutorial.path("eu")).unwrap());
    let client = Threads::start(SHORT_PAUSE, call.clone());
    let start = now();
    // The tutorial's region fails over by itself.
    wait_until("the service", || call().is_some());
    let successes: Vec<_> = client.stop().into_iter().flatten().chain([now()]).collect();
    let after_loss = outage(start, &successes);

    assert_eq!(report["verdict"], "pass", "{report:#}");
    let mut figures = json!(tutorial.effort);
    figures["verdict"] = report["verdict"].clone();
    figures["drill_outage_s"] = json!(in_drill);
    figures["loss_outage_s"] = json!(after_loss);
    figures["api_outage_s"] = json!(in_drill.max(after_loss));
    if let Some(file) = env::var_os("EXEQUATUR_FIGURES") {
        let failures: String =
            failures.iter().flat_map(|failure| ["failed: ", failure, "\n"]).collect();
        fs::write(file, format!("{failures}{figures}\n")).unwrap();
    }
}
