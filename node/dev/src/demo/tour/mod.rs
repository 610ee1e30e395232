//! The story `tour`: an unchanged service behind a gateway, a guarantee, a border, a revocation and a
//! failover. Each step prints its results after it has checked them.

mod application;
mod configuration;
mod scene;

use std::{collections::BTreeSet, io, time::Duration};

use exequatur_platform::seams::Seams;
use exequatur_policy::residency::is_protocol_claim;
use http::StatusCode;
use serde_json::{Value, json};
use tokio::task::block_in_place;

pub(super) use self::{application::Application, scene::Scene};
use self::{
    application::{Claims, accepted, refused},
    configuration::BORDER_CLAIMS,
    scene::{FAILOVER_AFTER, ORDERS, REPORTS, ROLE},
};
use super::{
    DemoError,
    configuration::{OTHER_REGION, REGION, STAND_IN},
    federation::Regions,
    http::{Answer, HttpError},
    journey::LEAVER,
    page::{Cell, Page, Tone, cut},
    program::Program,
    propagation::ready_within,
    report::milliseconds,
    story::{TUTORIAL, fact, text},
};
use crate::kit::{KitError, Node, REGION_FILE, output, wait_for};

/// Widths of a claim's name, and of its value in the provider's token and in the regional one.
const WIDTHS: [usize; 3] = [18, 36, 34];
/// The file with the change that the guarantee refuses. It is beside the region file.
const CHANGED_FILE: &str = "changed.toml";
/// The directory with the socket of the node. By default, a command derives it from the name of its file.
const STATE_DIRECTORY: &str = "state";

/// One run of the tour, in regions that are ready.
pub(super) struct Tour<'a> {
    pub(super) application: Application<'a>,
    /// The home region, the region abroad, and the stand-in.
    pub(super) nodes: &'a [Node; 3],
    pub(super) seams: &'a Seams,
    /// True if the regions keep running after the story.
    pub(super) keeps_running: bool,
}

impl Tour<'_> {
    /// Runs and prints the steps, and returns their results as JSON.
    pub(super) async fn run(
        &self,
        regions: &mut Regions<'_>,
        page: &mut Page<'_>,
    ) -> Result<Value, DemoError> {
        block_in_place(|| self.application.scene.balancer.wait_for_home())?;
        let login = self.application.log_in(&[]).await?;
        let [global, home] = self.move_service(&login, page).await?;
        let refusal = block_in_place(|| self.break_guarantee(page))?;
        let abroad = self.cross_border(&login, [&global, &home], page).await?;
        let revoked = self.revoke_user(page).await?;
        let [_, other, _] = self.nodes;
        block_in_place(|| wait_until_protected(other))?;
        let failover = self.fail_over([&login, &revoked], &home, page);
        let (stand_in, took) = regions.without_first(failover).await?;

        // This region's page shows both the border and the failover.
        let status_page = format!("http://{}/", other.file.operations);
        let command = format!("region return {REGION}");
        let next = format!(
            "{} {command} --operator demo --config {}",
            other.program.display(),
            other.path(REGION_FILE).display()
        );
        if self.keeps_running {
            self.wait_for_advice(&status_page, &command).await?;
            page.heading(&format!("Status page, until you press Ctrl-C: {status_page}"))?;
            page.note("The application goes on calling the service.")?;
            page.heading(&format!(
                "Next: {REGION} runs again. Return it to service, and watch the page:"
            ))?;
            page.verbatim(&next)?;
        }
        page.heading(TUTORIAL)?;
        page.flush()?;
        Ok(json!({
            "claims": { "global": global, "home": home, "abroad": abroad, "stand_in": stand_in },
            "refusal": refusal,
            "failover_ms": milliseconds(took),
            "status_page": status_page,
            "next": next,
        }))
    }

    /// Returns the claims that the service gets before and after the change of its settings.
    async fn move_service(
        &self,
        login: &str,
        page: &mut Page<'_>,
    ) -> Result<[Claims; 2], DemoError> {
        let application = &self.application;
        let before = accepted(application.call_as_before(login).await?)?;
        let after = accepted(self.call_once_ready(ORDERS, login).await?)?;
        require(after.get("sub") != before.get("sub"), "a pseudonym", &after)?;
        let guest = application.log_in(&[("roles", "guest")]).await?;
        let answer = application.call(ORDERS, &guest).await?;
        let refusal = refused(answer, StatusCode::FORBIDDEN, "error_description")?;
        require(refusal.contains(ROLE), "the service's own refusal", &refusal)?;

        page.heading("1  An unchanged service gets regional tokens")?;
        page.paragraph(
            "The service checks the signature, the issuer, the audience and a role, with no library of \
             Exequatur. It changes two settings: the issuer, and the URL of the keys. The application \
             sends the provider's token as before, and a gateway has the region exchange it. Here a small \
             gateway stands in for nginx, and asks the region's /verify as the exported nginx file does.",
            Tone::Dim,
        )?;
        page.gap()?;
        print_tokens(page, &before, &after)?;
        page.gap()?;
        page.note("The region's rules decide which claims stay, and `sub` becomes a pseudonym.")?;
        page.note(&format!("A user without the role still gets {refusal}."))?;
        Ok([before, after])
    }

    /// Tries to add the email address to the border, and returns the error of `apply`.
    fn break_guarantee(&self, page: &mut Page<'_>) -> Result<String, DemoError> {
        let [home, ..] = self.nodes;
        let [from, to] = BORDER_CLAIMS;
        home.write(CHANGED_FILE, &home.read(REGION_FILE)?.replace(from, to))?;
        // The region file stays as it is, because the node starts with it again after the failover.
        let arguments = ["apply", "--yes", "--config", CHANGED_FILE, "--state", STATE_DIRECTORY];
        let applied = output(home.launcher(&home.program).args(arguments))?;
        let error = applied.err.lines().find(|line| line.contains("breaks the guarantee"));
        let error = error.filter(|_| applied.code != Some(0));
        let error = error.ok_or_else(|| unexpected("a refusal of `apply`", &applied))?;

        page.heading("2  A guarantee refuses a change")?;
        page.paragraph(
            &format!(
                "The file of {REGION} guarantees that /email never leaves the EU. An operator adds \
                 `email` to the claims that may cross the border to {OTHER_REGION}, and runs \
                 `exequatur apply`:"
            ),
            Tone::Dim,
        )?;
        page.gap()?;
        page.paragraph(error, Tone::Bad)?;
        Ok(error.to_owned())
    }

    /// Returns the claims that the service abroad gets. `earlier` are the user's other tokens.
    async fn cross_border(
        &self,
        login: &str,
        earlier: [&Claims; 2],
        page: &mut Page<'_>,
    ) -> Result<Claims, DemoError> {
        let claims = accepted(self.call_once_ready(REPORTS, login).await?)?;
        let is_new = earlier.iter().all(|other| other.get("sub") != claims.get("sub"));
        require(is_new, "another pseudonym abroad", &claims)?;
        let crossed: Vec<&String> = claims.keys().filter(|name| !is_protocol_claim(name)).collect();
        require(crossed == ["realm_access"], "only the roles abroad", &claims)?;

        page.heading(&format!("3  The gateway crosses a border to {OTHER_REGION}"))?;
        page.paragraph(
            &format!(
                "The application calls {REPORTS} with the same token. The service abroad gets a token \
                 of its own region, with another pseudonym and the claims that both regions have approved:"
            ),
            Tone::Dim,
        )?;
        page.gap()?;
        for name in ["iss", "sub", "realm_access", "email"] {
            fact(page, name, &shown(&claims, name), Tone::Plain)?;
        }
        Ok(claims)
    }

    /// Revokes a second user, and returns that user's token of the provider.
    async fn revoke_user(&self, page: &mut Page<'_>) -> Result<String, DemoError> {
        let application = &self.application;
        let [home, ..] = self.nodes;
        let login = application.log_in(&[("sub", LEAVER)]).await?;
        for path in [ORDERS, REPORTS] {
            accepted(application.call(path, &login).await?)?;
        }
        Program(home.clone()).end_logins(LEAVER).await?;
        let at_home = self.require_revoked(ORDERS, &login).await?;
        let abroad = self.require_revoked(REPORTS, &login).await?;
        accepted(application.call_as_before(&login).await?)?;

        page.heading(&format!("4  An operator in {REGION} revokes a second user"))?;
        page.note("exequatur revoke subject --provider global --from FILE")?;
        page.gap()?;
        for (name, refusal) in [("at the gateway", at_home), ("across the border", abroad)] {
            fact(page, name, &format!("the next request gets {refusal}"), Tone::Bad)?;
        }
        let valid = "is still valid: a service with the old settings accepts it";
        fact(page, "the provider's token", valid, Tone::Plain)?;
        Ok(login)
    }

    /// Waits until the service answers again after the home region was killed. Returns the claims that
    /// it gets then, and the time since the loss.
    async fn fail_over(
        &self,
        [login, revoked]: [&str; 2],
        at_home: &Claims,
        page: &mut Page<'_>,
    ) -> Result<(Claims, Duration), DemoError> {
        let lost = self.seams.clock.monotonic();
        let balancer = &self.application.scene.balancer;
        let before = balancer.requests_to_stand_ins();
        page.heading(&format!("5  {REGION} is lost, and {STAND_IN} stands in within the EU"))?;
        page.paragraph(
            &format!(
                "The demo kills the node, and runs no command. The region's file asks for a failover after \
                 {} s, and its balancer keeps its address.",
                FAILOVER_AFTER.as_secs()
            ),
            Tone::Dim,
        )?;
        page.gap()?;
        page.flush()?;

        let claims = accepted(self.call_once_ready(ORDERS, login).await?)?;
        let took = self.seams.clock.monotonic().saturating_sub(lost);
        let is_same = ["iss", "sub"].iter().all(|name| claims.get(*name) == at_home.get(*name));
        require(is_same, "the same `iss` and `sub` from the stand-in", &claims)?;
        let refusal = self.require_revoked(ORDERS, revoked).await?;
        let answer = self.application.call(REPORTS, login).await?;
        let closed = answer.require(StatusCode::SERVICE_UNAVAILABLE)?.status.as_u16();
        let since = balancer.requests_to_stand_ins().saturating_sub(before);

        let served = format!("answers again after {:.0} s, with no change", took.as_secs_f64());
        fact(page, "the same service", &served, Tone::Good)?;
        fact(page, "iss and sub", "are the same as in step 1", Tone::Good)?;
        fact(page, "the second user", &format!("still gets {refusal}"), Tone::Bad)?;
        fact(page, "the border", &format!("answers {closed} while {REGION} is away"), Tone::Bad)?;
        page.gap()?;
        let cost = format!(
            "The cost: {STAND_IN} always has the rules of {REGION} and its secret for pseudonyms. It got \
             {before} requests of clients before the loss, and {since} since. Those of the gateway show it \
             the provider's whole token (the left column of step 1), the path, and the gateway's secret."
        );
        page.paragraph(&cost, Tone::Plain)?;
        page.flush()?;
        Ok((claims, took))
    }

    /// Repeats a request while the gateway answers 503: until the regions know each other's new keys, or
    /// until the stand-in has taken over.
    async fn call_once_ready(&self, path: &str, login: &str) -> Result<Answer, HttpError> {
        let ask = async || self.application.call(path, login).await;
        ready_within(self.seams, ask, |answer| answer.status != StatusCode::SERVICE_UNAVAILABLE)
            .await
    }

    async fn require_revoked(&self, path: &str, login: &str) -> Result<String, DemoError> {
        let answer = self.application.call(path, login).await?;
        let refusal = refused(answer, StatusCode::UNAUTHORIZED, "error_id")?;
        require(refusal.ends_with("revoked"), "a refusal for the revocation", &refusal)?;
        Ok(refusal)
    }

    /// Waits until the status page advises `command`, and reports no fault. The page shows an observation
    /// that is up to five seconds old, so at first it has the region that was killed, or that still starts.
    async fn wait_for_advice(&self, url: &str, command: &str) -> Result<(), DemoError> {
        let advice = format!("Next: <code>exequatur {command}</code>");
        let is_current = |answer: &Answer| {
            let has = |part: &str| answer.text().is_ok_and(|html| html.contains(part));
            has(&advice) && has("<h2>Something needs attention</h2>")
        };
        let ask = async || self.application.http.get(url).await;
        let answer = ready_within(self.seams, ask, is_current).await?;
        if is_current(&answer) {
            return Ok(());
        }
        Err(answer.without("the advice to return the region").into())
    }
}

/// Waits until a node's status says that the first region would fail over by itself. The regions have
/// only just approved that.
fn wait_until_protected(node: &Node) -> Result<(), KitError> {
    wait_for("an automatic failover in `exequatur status`", || match node.output(&["status"]) {
        Ok(status) if !status.out.contains("automatically after") => Err(status.out),
        result => Ok(result.map(drop)),
    })?
}

/// Prints two tokens side by side, without the claims that only the protocol needs, such as times.
fn print_tokens(page: &mut Page<'_>, before: &Claims, after: &Claims) -> io::Result<()> {
    let mut row = |texts: [&str; 3], tone: Tone| {
        let texts: Vec<_> =
            texts.iter().zip(WIDTHS).map(|(text, to)| (cut(text, to), to)).collect();
        let tone = |text: &str| if text == "-" { Tone::Dim } else { tone };
        let cells = texts.iter().map(|(text, to)| Cell::new(text, tone(text), *to));
        page.row(&cells.collect::<Vec<_>>())
    };
    row(
        ["the service sees", "before: the provider's token", "after: the regional token"],
        Tone::Bold,
    )?;
    let names = before.keys().chain(after.keys()).map(String::as_str);
    let names = names.filter(|name| !is_protocol_claim(name));
    let mut printed = BTreeSet::new();
    let first = ["iss", "aud", "sub", "realm_access", "email"];
    for name in first.into_iter().chain(names).filter(|name| printed.insert(*name)) {
        row([name, &shown(before, name), &shown(after, name)], Tone::Plain)?;
    }
    Ok(())
}

fn shown(claims: &Claims, name: &str) -> String {
    claims.get(name).map_or_else(|| "-".to_owned(), text)
}

/// Ends the tour unless what it is about to print is true.
fn require(
    holds: bool,
    expected: &'static str,
    found: &dyn std::fmt::Debug,
) -> Result<(), DemoError> {
    if holds { Ok(()) } else { Err(unexpected(expected, found)) }
}

fn unexpected(expected: &'static str, found: &dyn std::fmt::Debug) -> DemoError {
    DemoError::Unexpected { expected, found: format!("{found:?}") }
}
