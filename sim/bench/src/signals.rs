//! The rows of `exequatur-bench federation` about security events. They compare two ways in one program, so a
//! base does not run.

use std::time::Instant;

use exequatur_dev::kit::AUDIENCE;
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Links, Parties, Setup},
    load::{self, Connection, LoadError, request},
};
use exequatur_verify::jose::UnverifiedJws;
use serde_json::{Value, json};

use super::{
    ACTIVE, Run, TARGET, access_token,
    federation::{INACTIVE, Observer, ask_until_served, make_first_node_lead},
    report::{Series, median},
};

/// The number of pairs of a logout and an event, each for a new user.
const PAIRS: usize = 305;
/// The number of events in the burst, and of the connections that push them.
const BURST: usize = 10_000;
const SENDERS: usize = 64;

/// A user with a token of the first region, and the two requests that end it.
struct User {
    token: String,
    logout: Vec<u8>,
    disabled: Vec<u8>,
}

pub(super) async fn measure(run: &mut Run, links: Links) -> Result<(), LabError> {
    eprintln!("security events");
    let setup = Setup { regions: 3, links, signals: true, ..Setup::default() };
    let mut lab = DrillLab::form(run.programs.first().ok_or("no program")?, &setup, &run.parties)?;
    lab.start_all().await?;
    make_first_node_lead(&lab)?;
    ask_until_served(&lab.public(0), &run.exchange()?).await?;
    compare(run, &lab).await?;
    burst(run, &lab).await
}

/// Measures logouts and events in turn, from the request until every region refuses the token.
async fn compare(run: &mut Run, lab: &DrillLab) -> Result<(), LabError> {
    let users = log_in(lab, 2 * PAIRS).await?;
    let mut observer = Observer::open(lab).await?;
    let mut logouts = Series::new();
    let mut events = Series::new();
    for (number, user) in users.iter().enumerate() {
        // Each of the two goes first in every second pair.
        let (request, times) = match number % 4 {
            0 | 3 => (&user.logout, &mut logouts),
            _ => (&user.disabled, &mut events),
        };
        let (answered, refused) = observer.end(request, &user.token).await?;
        times.push(answered.max(refused).as_secs_f64() * 1_000.0);
    }
    let ratio = median(&events).zip(median(&logouts)).map(|(event, logout)| event / logout);
    run.report.add("logout_everywhere_ms", &[logouts]);
    run.report.add("signal_everywhere_ms", &[events]);
    run.report.add("signal_to_logout", &[ratio.into_iter().collect()]);
    Ok(())
}

/// Disables many accounts at once, each with one attempt, while another user exchanges tokens.
async fn burst(run: &mut Run, lab: &DrillLab) -> Result<(), LabError> {
    let users = log_in(lab, BURST).await?;
    let exchange = run.exchange()?;
    let events = users.iter().map(|user| user.disabled.clone());
    let mut served = Vec::new();
    let started = Instant::now();
    let mut connection = Connection::open(&lab.public(0)).await?;
    let exchanging = async || {
        served.push(connection.exchange(&exchange).await.is_ok());
        Ok(())
    };
    load::during(send(lab, 0, events.collect()), [exchanging]).await?;
    let seconds = started.elapsed().as_secs_f64();
    // Entries are applied in order, so a region that refuses this token has the whole burst.
    for last in log_in(lab, 1).await? {
        Observer::open(lab).await?.end(&last.disabled, &last.token).await?;
    }
    let lost = count_other_answers(lab, &users, INACTIVE).await?;
    let failed = served.iter().filter(|is_served| !**is_served).count();
    run.report.add("burst_events_per_s", &[vec![BURST as f64 / seconds]]);
    run.report.add_faults("burst_lost", &[vec![lost as f64]]);
    run.report.add("burst_exchanges_per_s", &[vec![(served.len() - failed) as f64 / seconds]]);
    run.report.add("burst_exchanges_failed", &[vec![failed as f64]]);
    Ok(())
}

/// Gets a token for each of some new users, and checks that every region accepts it.
async fn log_in(lab: &DrillLab, count: usize) -> Result<Vec<User>, LabError> {
    let Parties { provider, client } = &lab.parties;
    let logins = (0..count).map(|_| provider.mint(lab.name(0))).collect::<Result<Vec<_>, _>>()?;
    let answers =
        send(lab, 0, logins.iter().map(|login| client.exchange(&TARGET, login)).collect()).await?;
    let mut users = Vec::new();
    for (login, answer) in logins.iter().zip(answers) {
        let iss = provider.issuer();
        let sub = UnverifiedJws::parse(login)?.into_payload().remove("sub");
        let sign = |event: &str, member: &str, subject: Value| {
            provider.sign(&json!({
                "iss": iss, "aud": AUDIENCE, "iat": provider.now(), "jti": sub,
                "events": { event: {} }, member: subject,
            }))
        };
        let logout = sign("http://schemas.openid.net/event/backchannel-logout", "sub", json!(sub))?;
        let disabled = sign(
            "https://schemas.openid.net/secevent/risc/event-type/account-disabled",
            "sub_id",
            json!({ "format": "iss_sub", "iss": iss, "sub": sub }),
        )?;
        users.push(User {
            token: access_token(&answer)?,
            logout: request::log_out(TARGET.host, &logout),
            disabled: request::push_event(TARGET.host, &disabled),
        });
    }
    if count_other_answers(lab, &users, ACTIVE.as_bytes()).await? > 0 {
        return Err("a region refuses a token that nothing has ended".into());
    }
    Ok(users)
}

/// Introspects the users' tokens in every region, and counts the answers without `expected`.
async fn count_other_answers(
    lab: &DrillLab,
    users: &[User],
    expected: &[u8],
) -> Result<usize, LabError> {
    let mut count = 0;
    for node in 0..lab.len() {
        let ask = |user: &User| lab.parties.client.introspect(lab.host(node), &user.token);
        if let Some(first) = users.first() {
            ask_until_served(&lab.public(node), &ask(first)).await?;
        }
        let answers = send(lab, node, users.iter().map(ask).collect()).await?;
        count += answers.iter().filter(|answer| !load::contains(answer, expected)).count();
    }
    Ok(count)
}

/// Sends each request once, and returns the answers in the same order.
async fn send(
    lab: &DrillLab,
    node: usize,
    requests: Vec<Vec<u8>>,
) -> Result<Vec<Vec<u8>>, LoadError> {
    load::burst(&lab.public(node), &requests, SENDERS).await
}
