//! Prints the results of the demo to a terminal: the commands of one exchange with the region's
//! response, and then each step. Every value comes from [`StoryResult`]; this module sends no
//! request.

use std::{collections::BTreeSet, io, time::Duration};

use exequatur_policy::residency::{ClaimOutcome, DropCause, Step, is_protocol_claim};
use serde_json::{Map, Value};

use super::{
    border::Border,
    commands::Commands,
    configuration::{CATALOGUE, GATEWAY, INTROSPECTOR, OTHER_REGION},
    journey::{Exchange, Journey},
    page::{COLUMNS, Cell, Page, Tone, cut},
    propagation::Spread,
    rules::describe_action,
    stage::StoryResult,
    stolen::KeyReplacement,
};
use crate::directory::DemoDirectory;

/// The last line of a demo that keeps running.
pub(crate) const RUNNING: &str = "The demo runs until you press Ctrl-C.";
/// The way from the demo into the book.
pub(crate) const TUTORIAL: &str =
    "To do this with a service of your own, follow node/docs/start/tutorial.md.";
/// Width of the names of claims and facts. `signing_input_sha256` fits.
const NAME: usize = 20;
/// Width of a value.
const VALUE: usize = COLUMNS - 3 - NAME - 2;
/// Maximum length of an access token in the output. It excludes the claims and the signature.
const TOKEN: usize = 24;
/// Number of hexadecimal digits in one line of a log entry.
const DUMP: usize = 80;
/// Widths of a claim's name, and of its value in each of three tokens.
const BORDER: [usize; 2] = [17, 21];
/// The protocol claims that the table of the border crossing shows.
const SHOWN: [&str; 4] = ["auth_time", "scope", "sid", "sub"];
/// Widths of the rules' table: line, claim, action, result.
const RULES: [usize; 4] = [4, 19, 23, 35];

/// Prints the title of the progress.
pub(crate) fn print_title(page: &mut Page<'_>) -> io::Result<()> {
    page.heading("The demo starts a global identity provider and three regions.")?;
    page.gap()
}

/// Prints a component that is ready: its name, a description, and the time it took.
pub(crate) fn up(
    page: &mut Page<'_>,
    name: &str,
    said: &str,
    took: Option<Duration>,
) -> io::Result<()> {
    // Paths and addresses are never shortened, so that they can be copied.
    let width = VALUE.saturating_sub(9).max(said.chars().count());
    let name = Cell::new(name, Tone::Good, NAME);
    let said = Cell::new(said, Tone::Plain, width);
    match took {
        Some(took) => {
            let took = format!("{:>4} ms", took.as_millis());
            page.row(&[name, said, Cell::new(&took, Tone::Dim, 7)])?;
        }
        None => page.row(&[name, said])?,
    }
    page.flush()
}

/// Prints the commands that exchange a token, and the region's response.
pub(crate) fn exchange(
    page: &mut Page<'_>,
    commands: Commands<'_>,
    response: &Exchange,
) -> io::Result<()> {
    page.heading("A client exchanges a token with these commands:")?;
    page.gap()?;
    page.verbatim(&commands.exchange())?;
    page.heading("The region responds:")?;
    page.gap()?;
    fact(page, "access_token", &cut(&response.access_token, TOKEN), Tone::Good)?;
    fact(page, "issued_token_type", &response.issued_token_type, Tone::Plain)?;
    fact(page, "token_type", &response.token_type, Tone::Plain)?;
    fact(page, "expires_in", &response.expires_in.to_string(), Tone::Plain)?;
    fact(page, "scope", &response.scope, Tone::Plain)
}

/// Prints the journey of the token.
pub(crate) fn journey(page: &mut Page<'_>, journey: &Journey, mint_url: &str) -> io::Result<()> {
    global_token(page, journey, mint_url)?;
    rules(page, journey)?;
    regional_token(page, journey)?;
    verification(page, journey)?;
    revocation(page, journey)?;
    refusal(page, journey)?;
    audit(page, journey)?;
    border(page, &journey.border)?;
    logout(page, journey)?;
    stolen(page, &journey.stolen)
}

/// Prints the replicated ledger entry and the loss of the leader.
pub(crate) fn federation(page: &mut Page<'_>, output: &StoryResult) -> io::Result<()> {
    let StoryResult { entry, failover, .. } = output;
    page.heading("11  All regions replicate the logout in their ledger")?;
    page.note(&format!("exequatur node debug entry {}", entry.index))?;
    page.gap()?;
    let words = format!(
        "Entry {} revokes the tokens of the user from step 9. Its {} bytes contain digests of the \
         user's id, and no name, claim or token:",
        entry.index,
        entry.frame.len() / 2
    );
    page.paragraph(&words, Tone::Plain)?;
    page.gap()?;
    let mut rest = entry.frame.as_str();
    while let Some((line, more)) = rest.split_at_checked(DUMP.min(rest.len())) {
        if line.is_empty() {
            break;
        }
        page.row(&[Cell::new(line, Tone::Dim, DUMP)])?;
        rest = more;
    }
    page.heading(&format!("12  The leader {} fails, and another takes over", failover.killed))?;
    page.note("The demo kills the leader's process, and restarts it after the election.")?;
    page.gap()?;
    let next = format!("{} after {} ms", failover.new_leader, failover.took.as_millis());
    fact(page, "new leader", &next, Tone::Good)
}

/// Prints the last line, after all processes ended.
pub(crate) fn print_last_line(page: &mut Page<'_>, directory: &DemoDirectory) -> io::Result<()> {
    let files = if directory.is_kept() { "is kept" } else { "is removed" };
    page.heading(&format!("Stopped. {} {files}.", directory.path().display()))?;
    page.note(TUTORIAL)?;
    page.flush()
}

/// Prints commands that continue those of [`exchange`].
pub(crate) fn print_next_commands(page: &mut Page<'_>, commands: Commands<'_>) -> io::Result<()> {
    page.heading("After the first commands: introspect and revoke the regional token")?;
    page.gap()?;
    page.verbatim(&commands.revocation())?;
    page.heading("Read the audit log, the ledger and the explanation of an error")?;
    page.gap()?;
    page.verbatim(&commands.records())?;
    page.heading("Get a global token that the region refuses, and repeat the exchange with it")?;
    page.gap()?;
    page.verbatim(&commands.variants())?;
    let trust = commands.trust();
    if !trust.is_empty() {
        page.heading(
            "Make Node.js, Python and other programs trust the demo's certificate authority",
        )?;
        page.gap()?;
        page.verbatim(&trust)?;
    }
    page.heading(RUNNING)?;
    page.flush()
}

fn global_token(page: &mut Page<'_>, journey: &Journey, mint_url: &str) -> io::Result<()> {
    page.heading("1  The global identity provider issues a token")?;
    page.note(&format!("POST {mint_url}"))?;
    page.gap()?;
    claims(page, &journey.global_claims)
}

fn rules(page: &mut Page<'_>, journey: &Journey) -> io::Result<()> {
    page.heading("2  The rules in region.toml apply to each claim")?;
    page.gap()?;
    let [line, claim, action, result] = RULES;
    page.row(&[
        Cell::new("line", Tone::Dim, line),
        Cell::new("claim", Tone::Dim, claim),
        Cell::new("action", Tone::Dim, action),
        Cell::new("result", Tone::Dim, result),
    ])?;
    let (protocol, rest): (Vec<&Step>, Vec<&Step>) =
        journey.steps.iter().partition(|step| step.cause == Some(DropCause::Protocol));
    for step in rest {
        rule(page, step, journey)?;
    }
    let names: Vec<&str> = protocol.iter().map(|s| s.claim.trim_start_matches('/')).collect();
    page.gap()?;
    let words =
        format!("Protocol claims ({}) are checked, then replaced or left out.", names.join(" "));
    page.paragraph(&words, Tone::Dim)
}

fn rule(page: &mut Page<'_>, step: &Step, journey: &Journey) -> io::Result<()> {
    let number = step.line.map_or_else(|| "-".to_owned(), |line| line.to_string());
    let (result, tone) = match (step.outcome, &step.to, step.cause) {
        (ClaimOutcome::Released, Some(to), _) => match journey.regional.claims.get(to) {
            Some(value) => (format!("{to} = {}", text(value)), Tone::Good),
            None => (format!("{to}, not for this resource"), Tone::Dim),
        },
        (_, _, Some(cause)) => (format!("dropped: {cause}"), Tone::Bad),
        (_, _, None) => ("dropped".to_owned(), Tone::Bad),
    };
    let [line, claim, action, width] = RULES;
    page.row(&[
        Cell::new(&format!("{number:>line$}"), Tone::Dim, line),
        Cell::new(&step.claim, Tone::Plain, claim),
        Cell::new(describe_action(step), Tone::Plain, action),
        Cell::new(&cut(&result, width), tone, width),
    ])
}

fn regional_token(page: &mut Page<'_>, journey: &Journey) -> io::Result<()> {
    let milliseconds = journey.exchange.took.as_secs_f64() * 1000.0;
    page.heading(&format!("3  The region issues a regional token in {milliseconds:.1} ms"))?;
    page.note(&format!("POST {} (RFC 8693)", journey.endpoints.token))?;
    page.gap()?;
    claims(page, &journey.regional.claims)?;
    if !journey.regional.claims.contains_key("exq") {
        return Ok(());
    }
    page.gap()?;
    let words = "`exq` is encrypted for the regions. It tells them which user and session the token \
                 belongs to, so that a logout ends it. Services ignore this claim.";
    page.paragraph(words, Tone::Dim)
}

fn verification(page: &mut Page<'_>, journey: &Journey) -> io::Result<()> {
    let regional = &journey.regional;
    page.heading("4  A service verifies the token with the region's public keys")?;
    page.note(&format!("GET {}", journey.endpoints.jwks))?;
    page.gap()?;
    fact(page, "key", &format!("{}, {}", regional.kid, regional.algorithm), Tone::Plain)?;
    fact(page, "signature", "valid", Tone::Good)?;
    fact(page, "typ, iss, aud, exp", "at+jwt, this region, the resource, not expired", Tone::Good)
}

fn revocation(page: &mut Page<'_>, journey: &Journey) -> io::Result<()> {
    page.heading("5  A client revokes a token, and every region refuses it")?;
    page.gap()?;
    let steps = [
        (&journey.endpoints.introspection, INTROSPECTOR, state(&journey.before)),
        (&journey.endpoints.revocation, GATEWAY, ("revoked".to_owned(), Tone::Plain)),
        (&journey.endpoints.introspection, INTROSPECTOR, state(&journey.after)),
    ];
    let width = steps.iter().map(|(url, ..)| url.chars().count()).max().unwrap_or_default();
    for (url, client, (said, tone)) in &steps {
        page.row(&[
            Cell::new("POST", Tone::Dim, 4),
            Cell::new(url, Tone::Dim, width),
            Cell::new(client, Tone::Plain, 14),
            Cell::new(said, *tone, 13),
        ])?;
    }
    page.gap()?;
    let words = format!(
        "Other regions introspect only tokens without readable claims, such as those for {CATALOGUE}. \
         The client revokes one of these too. Times are measured from that request."
    );
    page.paragraph(&words, Tone::Dim)?;
    spread(page, &journey.revocation)
}

/// Prints how a revocation reached every region.
fn spread(page: &mut Page<'_>, spread: &Spread) -> io::Result<()> {
    let after = |took: &Duration| format!("after {:.1} ms", took.as_secs_f64() * 1000.0);
    fact(page, "acknowledged", &after(&spread.acknowledged), Tone::Plain)?;
    for (region, took) in &spread.refused {
        fact(page, region, &format!("active: false {}", after(took)), Tone::Bad)?;
    }
    Ok(())
}

fn border(page: &mut Page<'_>, border: &Border) -> io::Result<()> {
    let Border { region, rule, global_claims, grant_claims, regional_claims, ended } = border;
    page.heading(&format!("8  The rule {rule} lets a user access a service in {region}"))?;
    page.note(
        "The home region issues a border grant. The other region exchanges it for its own token.",
    )?;
    page.gap()?;
    let [name, value] = BORDER;
    let row = |page: &mut Page<'_>, claim: &str, tones: [Tone; 3], texts: [&str; 3]| {
        let mut cells = vec![Cell::new(claim, Tone::Dim, name)];
        let texts = texts.map(|text| cut(text, value));
        let beside = texts.iter().zip(tones).map(|(text, tone)| Cell::new(text, tone, value));
        cells.extend(beside);
        page.row(&cells)
    };
    let heads = ["global token", "border grant", &format!("token in {region}")];
    row(page, "", [Tone::Dim; 3], heads)?;
    let tokens = [global_claims, grant_claims, regional_claims];
    let names: BTreeSet<&String> = tokens.iter().flat_map(|claims| claims.keys()).collect();
    let is_shown = |name: &&&String| !is_protocol_claim(name) || SHOWN.contains(&name.as_str());
    for claim in names.iter().filter(is_shown) {
        let found = tokens.map(|claims| claims.get(claim.as_str()).map(text));
        let tones = found.each_ref().map(|value| match value {
            Some(_) => Tone::Plain,
            None => Tone::Dim,
        });
        let texts = found.each_ref().map(|value| value.as_deref().unwrap_or("-"));
        row(page, claim, tones, texts)?;
    }
    page.gap()?;
    let milliseconds = ended.as_secs_f64() * 1000.0;
    let said = format!("refuses the token after {milliseconds:.1} ms");
    page.note("The home region revokes the grant:")?;
    fact(page, region, &said, Tone::Bad)
}

fn logout(page: &mut Page<'_>, journey: &Journey) -> io::Result<()> {
    page.heading("9  An operator logs a user out in every region")?;
    page.note("exequatur revoke subject --provider global --from FILE")?;
    page.gap()?;
    spread(page, &journey.logout)
}

fn stolen(page: &mut Page<'_>, stolen: &KeyReplacement) -> io::Result<()> {
    page.heading("10  An operator revokes a possibly stolen signing key")?;
    page.note("exequatur keys revoke KID")?;
    page.gap()?;
    fact(page, "revoked", &stolen.kid, Tone::Bad)?;
    fact(page, "new signing key", &stolen.successor, Tone::Good)?;
    let took = format!("effective in every region after {:.1} s", stolen.took.as_secs_f64());
    fact(page, "", &took, Tone::Dim)
}

fn state(answer: &Map<String, Value>) -> (String, Tone) {
    let active = answer.get("active").cloned().unwrap_or_default();
    let tone = if active == true { Tone::Good } else { Tone::Bad };
    (format!("active: {active}"), tone)
}

fn refusal(page: &mut Page<'_>, journey: &Journey) -> io::Result<()> {
    let refused = &journey.refused;
    page.heading(&format!("6  The region refuses a token whose home region is {OTHER_REGION}"))?;
    page.note(&format!("POST {}", journey.endpoints.token))?;
    page.gap()?;
    let answer = format!("{} {}", refused.status.as_u16(), refused.error);
    fact(page, "answer", &answer, Tone::Bad)?;
    fact(page, "error_description", &refused.description, Tone::Plain)?;
    fact(page, "error_id", &refused.error_id, Tone::Plain)?;
    fact(page, "", &format!("exequatur help {}", refused.error_id), Tone::Dim)?;
    if let Some(home) = &refused.home_issuer {
        fact(page, "home_issuer", home, Tone::Plain)?;
    }
    fact(page, "request_id", &refused.request_id, Tone::Plain)
}

fn audit(page: &mut Page<'_>, journey: &Journey) -> io::Result<()> {
    page.heading("7  The region records each token before it signs it")?;
    page.note("exequatur audit show")?;
    page.gap()?;
    for (name, value) in &journey.audit.record {
        fact(page, name, &text(value), Tone::Plain)?;
    }
    page.gap()?;
    page.note("exequatur audit verify")?;
    page.gap()?;
    fact(page, "records", &journey.audit.records.to_string(), Tone::Plain)?;
    fact(page, "root", &journey.audit.root, Tone::Plain)
}

/// Prints claims by name. Protocol claims are dimmed.
fn claims(page: &mut Page<'_>, claims: &Map<String, Value>) -> io::Result<()> {
    for (name, value) in claims {
        let tone = if is_protocol_claim(name) { Tone::Dim } else { Tone::Plain };
        fact(page, name, &text(value), tone)?;
    }
    Ok(())
}

pub(super) fn fact(page: &mut Page<'_>, name: &str, value: &str, tone: Tone) -> io::Result<()> {
    page.row(&[Cell::new(name, Tone::Dim, NAME), Cell::new(&cut(value, VALUE), tone, VALUE)])
}

/// Formats a value: strings without quotes, the rest as JSON.
pub(super) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::testing;

    const MINT_URL: &str = "http://127.0.0.1:40000/realms/global/mint";

    fn output(journey: &Journey, colour: bool) -> String {
        let mut out = Vec::new();
        super::journey(&mut Page::new(&mut out, colour), journey, MINT_URL).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn story_shows_each_rule_with_line_and_value() {
        let text = output(&testing::journey(), false);
        for line in [
            "     38  /realm_access/roles  map                      roles = [\"reader\"]",
            "     50  /email               coarsen to email-domain  email_domain = example.com",
            "     62  /name                drop                     dropped: the rule drops it",
            "      -  /phone_number        drop                     dropped: no rule names it",
        ] {
            assert!(text.lines().any(|printed| printed == line), "{line}\n{text}");
        }
        assert!(text.contains("Protocol claims (iss sid)"), "{text}");
    }

    #[test]
    fn the_story_fits_a_terminal_and_has_no_colour_unless_asked() {
        let text = output(&testing::journey(), false);
        for line in text.lines() {
            assert!(line.chars().count() <= COLUMNS, "{line}");
        }
        assert!(!text.contains('\u{1b}'), "{text:?}");
        assert!(output(&testing::journey(), true).contains('\u{1b}'));
    }

    #[test]
    fn the_access_token_itself_is_not_shown() {
        let journey = testing::journey();
        let layout = testing::layout();
        let commands = testing::commands(&journey, &layout);
        let response = &journey.exchange;
        let mut out = Vec::new();
        exchange(&mut Page::new(&mut out, false), commands, response).unwrap();
        let text = String::from_utf8(out).unwrap() + &output(&journey, false);
        assert!(text.contains("access_token          eyJhbGciOiJFUzI1NiJ9....\n"), "{text}");
        assert!(!text.contains(&response.access_token), "{text}");
    }

    #[test]
    fn refusal_shows_error_id_and_request_id() {
        let text = output(&testing::journey(), false);
        for part in [
            "400 invalid_request",
            "exequatur help home_region_elsewhere",
            "kD0a8cJvS1C3nS4m0o3k5w",
            "https://us-east.id.example",
        ] {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }

    #[test]
    fn withheld_claim_is_not_shown_as_released() {
        let mut journey = testing::journey();
        journey.regional.claims.remove("roles");
        let text = output(&journey, false);
        assert!(text.contains("roles, not for this resource"), "{text}");
    }

    #[test]
    fn the_encrypted_claim_is_explained_where_it_is_shown() {
        let mut journey = testing::journey();
        let explained = "`exq` is encrypted for the regions.";
        assert!(!output(&journey, false).contains(explained));
        journey.regional.claims.insert("exq".to_owned(), Value::Array(Vec::new()));
        assert!(output(&journey, false).contains(explained));
    }
}
