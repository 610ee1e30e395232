//! Reports the result of a revocation, and what to do if no known token matched.

use std::io;

use exequatur_exchange::revocation::{RevocationMode, RevocationTarget, RevokedParty};
use exequatur_server::admin::revocations::{
    RequestedRevocation, RevocationEffect, RevocationReceipt,
};
use exequatur_server::facade::EndedSessions;
use serde::Serialize;

use super::{CliError, Exit, Output, output::count_with_noun};

#[derive(Serialize)]
struct RevokeOutput<'a, T> {
    agreed: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    receipt: &'a str,
    may_return: bool,
    #[serde(flatten)]
    effect: Option<&'a RevocationEffect>,
    #[serde(flatten)]
    details: Option<&'a T>,
}

/// Writes the result. Returns an error if a region does not have the revocation yet, or if no known
/// token matched.
pub(super) fn answer(
    output: &mut Output<'_>,
    revocation: &RequestedRevocation<'_>,
    revoked: &RevocationReceipt,
) -> Result<(), CliError> {
    answer_with_details(output, revocation, revoked, None::<&()>)
}

/// Writes the result like [`answer`], and adds the members of `details` to its JSON form.
pub(super) fn answer_with_details<T: Serialize>(
    output: &mut Output<'_>,
    revocation: &RequestedRevocation<'_>,
    revoked: &RevocationReceipt,
    details: Option<&T>,
) -> Result<(), CliError> {
    let RevocationReceipt { receipt, agreed, may_return, effect } = revoked;
    let said = RevokeOutput {
        agreed: *agreed,
        receipt,
        may_return: *may_return,
        effect: effect.as_ref(),
        details,
    };
    output.result(&said, |out| write(out, revocation, revoked))?;
    let pending = (!agreed).then(|| {
        "the revocation is in force in this region, but the other regions do not have it yet: the node \
         sends it until they do"
            .to_owned()
    });
    let missed = effect.as_ref().filter(|effect| !effect.known);
    let missed = missed.map(|effect| explain_no_match(revocation, effect));
    let missed = missed.or_else(|| explain_missed_sessions(effect.as_ref()?.sessions?));
    match (pending, missed) {
        (None, None) => Ok(()),
        (Some(pending), None) => Err(CliError::pending(pending)),
        (pending, Some(missed)) => {
            let problems: Vec<String> = pending.into_iter().chain([missed]).collect();
            Err(CliError::new(Exit::Degraded, problems.join("\n")))
        }
    }
}

fn write(
    out: &mut dyn io::Write,
    revocation: &RequestedRevocation<'_>,
    revoked: &RevocationReceipt,
) -> io::Result<()> {
    let RevocationReceipt { receipt, agreed, may_return, effect } = revoked;
    let known = effect.as_ref().filter(|effect| effect.known);
    match known.map(|effect| effect.ended) {
        None => {}
        Some(None) => writeln!(
            out,
            "the number of revoked tokens is unknown: the region's database did not answer in time"
        )?,
        Some(Some(0)) => writeln!(out, "no token of it that this region issued was still valid")?,
        Some(Some(tokens)) => {
            let tokens = count_with_noun(tokens, "token");
            writeln!(out, "ended {tokens} that this region had issued")?;
        }
    }
    match effect {
        Some(RevocationEffect { region, known: false, ended, .. }) if *agreed => {
            let whose = match revocation.target.party() {
                Some(RevokedParty { service: true, .. }) => "services",
                Some(_) => "people at home",
                None => "tokens",
            };
            let result = match ended {
                Some(_) => "no known token has ended",
                None => {
                    "it is in force in every region that is not cut off, but its effect is unknown"
                }
            };
            writeln!(out, "{result}: the revocation applies to {whose} in `{region}` only")?;
        }
        _ if *agreed => writeln!(out, "it is in force in every region that is not cut off")?,
        _ => {}
    }
    if let RevocationTarget::Client(client) = revocation.target {
        let region = effect.as_ref().map(|effect| effect.region.as_str()).or(revocation.home);
        let region = region.map_or_else(|| "this region".to_owned(), |name| format!("`{name}`"));
        writeln!(
            out,
            "it applies to the client `{client}` of {region} only, not to a client of another \
             region with the same id"
        )?;
    }
    if !receipt.is_empty() {
        writeln!(out, "receipt: {receipt}")?;
    }
    let RevocationTarget::Subject(RevokedParty { provider, service, .. }) = revocation.target
    else {
        return Ok(());
    };
    if let Some(RevocationEffect { elsewhere, served_here, .. }) = known
        && service
        && !elsewhere.is_empty()
    {
        let regions = format_list(elsewhere, "and");
        writeln!(out, "the service may have tokens of {regions} as well: revoke it there too")?;
        for home in served_here {
            writeln!(
                out,
                "this region serves `{home}` now: repeat the command with --home {home}"
            )?;
        }
    }
    if let Some(RevocationEffect { region, lacked_claim: Some(claim), .. }) = effect
        && matches!(revocation.measure, RevocationMode::Block(_))
    {
        writeln!(
            out,
            "the block stays in `{region}`, which also takes users without `{claim}`. If the provider gives \
             this user a value of another region, that region issues tokens again: repeat the block there \
             first, or disable the account at the provider"
        )?;
    }
    // The next step is to find the subject, not to keep it from returning.
    if effect.is_some() && known.is_none() {
        return Ok(());
    }
    if *may_return && service {
        writeln!(
            out,
            "it can get new tokens with its own credentials: use --mode block to prevent that"
        )?;
    } else if *may_return {
        let ended = match known.and_then(|effect| effect.sessions) {
            Some(EndedSessions::Remembered) => {
                "the sessions that this region remembers have ended too. A renewed token still passes for a \
                 new login if its session is unknown here, or if it names none"
            }
            Some(EndedSessions::Recent) => {
                "the sessions that had a token in the last ten minutes have ended too: the region remembers \
                 others from feature level 2 on. A renewed token of another session passes for a new login"
            }
            Some(EndedSessions::Partly | EndedSessions::Unread) | None => {
                "a renewed token may pass for a new login"
            }
        };
        writeln!(
            out,
            "`{provider}` may send tokens without the time of the login (`auth_time`). For these, {ended}. \
             Without a session, new logins are refused for a minute. \
             End the user's sessions at the provider as well, or use --mode block. If all its tokens have \
             `auth_time`, add `{{ at = \"/auth_time\", present = true }}` to `required_claims` of the \
             `[[provider]]`"
        )?;
    }
    Ok(())
}

/// Explains why some sessions of a person may go on, and what to do.
fn explain_missed_sessions(sessions: EndedSessions) -> Option<String> {
    let text = match sessions {
        EndedSessions::Remembered | EndedSessions::Recent => return None,
        EndedSessions::Partly => {
            "the revocation does not name all of the person's sessions, because they are too many or a row \
             of the database cannot be read. A renewed token without `auth_time` may still be accepted: end \
             the sessions at the provider, or use --mode block"
        }
        EndedSessions::Unread => {
            "the region's database did not name the person's sessions in time, so a renewed token without \
             `auth_time` may still be accepted: run the command again"
        }
    };
    Some(text.to_owned())
}

/// Explains why no known token matched, and what to do.
fn explain_no_match(revocation: &RequestedRevocation<'_>, effect: &RevocationEffect) -> String {
    let is_block = matches!(revocation.measure, RevocationMode::Block(_));
    if effect.ended.is_none() {
        return "the region's database did not answer in time, so the node cannot tell whether the value \
                matches a token. Check the value, or run the command again once the database is back"
            .to_owned();
    }
    let Some(party) = revocation.target.party() else {
        return "the revocation matched no known token: this region issued no token of it that is still valid. \
                The URI in `status` of a token names the region that issued it: revoke there"
            .to_owned();
    };
    let RevokedParty { provider, service, .. } = party;
    let (whom, key) = if matches!(revocation.target, RevocationTarget::Session(_)) {
        ("session", "session")
    } else if service {
        ("service", "subject")
    } else {
        ("person", "subject")
    };
    let first = if is_block {
        "the block may match nothing"
    } else {
        "the revocation matched no known token"
    };
    let mut text = format!("{first}: this region has no valid token of this {whom}.");
    if !effect.uncounted.is_empty() {
        text.push_str(&format!(
            " It cannot see those that {} has issued for `{}` around the failover, which the revocation \
             ends too.",
            format_list(&effect.uncounted, "or"),
            effect.region
        ));
    }
    let nothing = if is_block { "nothing is blocked" } else { "nothing has ended" };
    let command = command(revocation, &party);
    for home in &effect.served_here {
        text.push_str(&format!(
            " If the {whom} belongs to `{home}`, which this region serves now, {nothing}: run \
             `{command} --home {home}` here."
        ));
    }
    let mut elsewhere = effect.elsewhere.clone();
    elsewhere.retain(|home| !effect.served_here.contains(home));
    if !elsewhere.is_empty() {
        let regions = format_list(&elsewhere, "or");
        let why = match elsewhere.as_slice() {
            [home] if !effect.is_home && effect.served_here.is_empty() => {
                format!("The home region of the {whom} is `{home}`, and {nothing}")
            }
            _ => format!("If the {whom} belongs to {regions}, {nothing}"),
        };
        text.push_str(&format!(
            " {why}: run `{command}` there, with that region's file (--config) or a node's address \
             (--address)."
        ));
    }
    text.push_str(&format!(
        " Check the value as well: it must be what `{key}` of the provider `{provider}` names, not an e-mail address"
    ));
    text
}

/// Returns the command that repeats the revocation in another region. The value stays in its file.
fn command(revocation: &RequestedRevocation<'_>, party: &RevokedParty<'_>) -> String {
    let is_session = matches!(revocation.target, RevocationTarget::Session(_));
    let kind = if is_session { "session" } else { "subject" };
    let mut command = format!("exequatur revoke {kind} --provider {}", party.provider);
    if let Some(tenant) = party.tenant {
        command.push_str(&format!(" --tenant {tenant}"));
    }
    if party.service {
        command.push_str(" --service");
    }
    if let RevocationMode::Block(length) = revocation.measure {
        command.push_str(&format!(" --mode block --for {length}"));
    }
    command.push_str(" --from FILE");
    command
}

/// Formats names as a list in a sentence.
fn format_list(names: &[String], word: &str) -> String {
    let quoted: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
    match quoted.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} {word} {last}", rest.join(", ")),
        _ => quoted.concat(),
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::time::Ttl;
    use exequatur_verify::status_list::ListId;

    use super::{super::Format, *};

    const CUT: RevocationMode = RevocationMode::Cutoff;
    const BLOCK: RevocationMode = RevocationMode::Block(Ttl::from_seconds(3_600));

    const fn person(service: bool) -> RevocationTarget<'static> {
        RevocationTarget::Subject(party(service))
    }

    const fn party(service: bool) -> RevokedParty<'static> {
        RevokedParty { provider: "global", tenant: None, value: "carl@example.com", service }
    }

    #[expect(clippy::unnecessary_wraps, reason = "the table has a case without one")]
    fn effect(
        ended: impl Into<Option<u64>>,
        known: bool,
        elsewhere: &[&str],
    ) -> Option<RevocationEffect> {
        let region = "us-east".to_owned();
        let elsewhere = elsewhere.iter().map(ToString::to_string).collect();
        Some(RevocationEffect {
            region,
            ended: ended.into(),
            known,
            is_home: true,
            elsewhere,
            served_here: Vec::new(),
            uncounted: Vec::new(),
            lacked_claim: None,
            sessions: None,
        })
    }

    fn render_output(
        format: Format,
        target: RevocationTarget<'_>,
        measure: RevocationMode,
        effect: Option<RevocationEffect>,
        agreed: bool,
        may_return: bool,
    ) -> (String, String) {
        let revocation = RequestedRevocation { target, measure, home: None };
        let revoked = RevocationReceipt { receipt: "r-1".to_owned(), agreed, may_return, effect };
        let mut out = Vec::new();
        let ended = answer(&mut Output::new(format, &mut out), &revocation, &revoked);
        let error = ended.err().map_or_else(String::new, |error| {
            assert_eq!(error.exit, Exit::Degraded);
            error.to_string()
        });
        let out = String::from_utf8(out).unwrap();
        assert!(!format!("{out}{error}").contains("carl"), "{out}{error}");
        (out, error)
    }

    /// Each case contains the revocation, its effect, and the expected text on standard output and
    /// standard error.
    #[test]
    fn success_needs_a_target_known_to_the_region() {
        let client = RevocationTarget::Client("gateway");
        let all = "in force in every region";
        let cases = [
            ((person(false), CUT), effect(2, true, &["eu-central"]), "ended 2 tokens", ""),
            ((person(false), CUT), effect(1, true, &[]), "ended 1 token that", ""),
            (
                (person(false), BLOCK),
                effect(0, true, &[]),
                "still valid\nit is in force in every region that is not cut off",
                "",
            ),
            (
                (person(true), CUT),
                effect(1, true, &["eu-central"]),
                "tokens of `eu-central` as well",
                "",
            ),
            ((client, CUT), effect(0, true, &[]), all, ""),
            ((client, CUT), effect(None, true, &[]), "is unknown", ""),
            ((client, RevocationMode::Lift), None, all, ""),
            (
                (person(false), CUT),
                effect(0, false, &["ap-southeast", "eu-central"]),
                "people at home in `us-east` only",
                "If the person belongs to `ap-southeast` or `eu-central`, nothing has ended: run `exequatur revoke \
                 subject --provider global --from FILE` there",
            ),
            ((person(false), CUT), effect(0, false, &[]), "only", "not an e-mail address"),
            (
                (person(false), BLOCK),
                effect(0, false, &["eu-central"]),
                "only",
                "If the person belongs to `eu-central`, nothing is blocked: run `exequatur revoke subject \
                 --provider global --mode block --for 3600s --from FILE`",
            ),
            ((person(true), CUT), effect(0, false, &[]), "services in `us-east`", "this service"),
            (
                (RevocationTarget::Session(party(false)), CUT),
                effect(0, false, &["eu-central"]),
                "only",
                "what `session` of the provider `global` names",
            ),
            (
                (RevocationTarget::List(ListId::new(1)), CUT),
                effect(0, false, &[]),
                "tokens in",
                "`status`",
            ),
            (
                (person(false), CUT),
                effect(None, false, &[]),
                "it is in force",
                "once the database is back",
            ),
        ];
        for ((target, measure), effect, output, error) in cases {
            let (out, message) =
                render_output(Format::Text, target, measure, effect.clone(), true, false);
            assert!(out.contains(output) && out.contains("receipt: r-1\n"), "{effect:?}: {out}");
            assert_eq!(message.is_empty(), error.is_empty(), "{effect:?}: {message}");
            assert!(message.contains(error), "{effect:?}: {message}");
            let is_uncounted = effect.as_ref().is_some_and(|effect| effect.ended.is_none());
            assert_eq!(out.contains(all), error.is_empty() || is_uncounted, "{effect:?}: {out}");
        }
    }

    #[test]
    fn the_only_possible_home_region_is_named() {
        let effect = effect(0, false, &["eu-central"]);
        let effect = effect.map(|effect| RevocationEffect { is_home: false, ..effect });
        let session = RevocationTarget::Session(party(false));
        let (_, message) = render_output(Format::Text, session, CUT, effect, true, false);
        let expected = "The home region of the session is `eu-central`, and nothing has ended: run \
                        `exequatur revoke session --provider global --from FILE` there";
        assert!(message.contains(expected), "{message}");
    }

    #[test]
    fn a_home_region_that_is_served_here_is_named_with_its_option() {
        let effect = effect(0, false, &["eu-central"]).map(|effect| RevocationEffect {
            served_here: vec!["eu-central".to_owned()],
            ..effect
        });
        let (_, message) = render_output(Format::Text, person(false), BLOCK, effect, true, false);
        assert!(message.contains("--for 3600s --from FILE --home eu-central` here"), "{message}");
        assert!(!message.contains("` there"), "{message}");
    }

    #[test]
    fn revocation_without_agreement_is_never_a_success() {
        let (out, error) =
            render_output(Format::Text, person(false), CUT, effect(1, true, &[]), false, false);
        assert!(!out.contains("every region") && error.contains("do not have it yet"), "{error}");
        let (_, both) =
            render_output(Format::Text, person(false), CUT, effect(0, false, &[]), false, false);
        assert!(both.starts_with(&error) && both.contains("no valid token"), "{both}");
    }

    #[test]
    fn output_warns_if_the_subject_may_return() {
        let of = |service| {
            render_output(Format::Text, person(service), CUT, effect(1, true, &[]), true, true).0
        };
        let text = of(false);
        assert!(text.contains("`global` may send tokens without the time of the login"), "{text}");
        assert!(text.contains("--mode block") && text.contains("`required_claims`"), "{text}");
        assert!(of(true).contains("its own credentials: use --mode block"));
    }

    #[test]
    fn success_needs_the_sessions_of_a_person() {
        for (sessions, text, problem) in [
            (EndedSessions::Remembered, "that this region remembers have ended", ""),
            (EndedSessions::Recent, "from feature level 2 on", ""),
            (EndedSessions::Partly, "may pass for a new login", "too many"),
            (EndedSessions::Unread, "may pass for a new login", "run the command again"),
        ] {
            let sessions = Some(sessions);
            let effect = effect(1, true, &[]).map(|effect| RevocationEffect { sessions, ..effect });
            let (out, error) = render_output(Format::Text, person(false), CUT, effect, true, true);
            assert!(out.contains(text) && error.contains(problem), "{out}{error}");
            assert_eq!(error.is_empty(), problem.is_empty());
        }
    }

    #[test]
    fn a_revocation_of_a_client_names_the_region_of_the_client() {
        let client = RevocationTarget::Client("gateway");
        for (measure, effect, region) in [
            (CUT, effect(1, true, &[]), "`us-east`"),
            (BLOCK, effect(0, true, &[]), "`us-east`"),
            (RevocationMode::Lift, None, "this region"),
        ] {
            let (out, _) = render_output(Format::Text, client, measure, effect, true, false);
            assert!(out.contains(&format!("the client `gateway` of {region} only")), "{out}");
        }
    }

    #[test]
    fn a_revocation_that_matched_nothing_says_so_first() {
        let session = RevocationTarget::Session(party(false));
        for target in [person(false), person(true), session] {
            let effect = effect(0, false, &["eu-central"]);
            let (out, _) = render_output(Format::Text, target, CUT, effect, true, true);
            assert!(out.starts_with("no known token has ended: "), "{out}");
            assert!(!out.contains("every region") && !out.contains("--mode block"), "{out}");
        }
    }

    #[test]
    fn tokens_of_the_other_side_of_a_failover_are_not_called_absent() {
        let uncounted = vec!["us-west".to_owned()];
        let effect = effect(0, false, &[]).map(|effect| RevocationEffect { uncounted, ..effect });
        let (_, error) = render_output(Format::Text, person(false), BLOCK, effect, true, false);
        assert!(error.contains("those that `us-west` has issued for `us-east`"), "{error}");
    }

    #[test]
    fn a_block_of_a_user_who_may_lack_the_home_claim_is_said_to_stay() {
        let stays = |measure, known, claim: Option<&str>| {
            let lacked_claim = claim.map(str::to_owned);
            let effect = effect(0, known, &["eu-central"])
                .map(|effect| RevocationEffect { lacked_claim, ..effect });
            let (out, _) = render_output(Format::Text, person(false), measure, effect, true, false);
            out.contains("the block stays in `us-east`, which also takes users without `/region`")
        };
        assert!(stays(BLOCK, true, Some("/region")) && stays(BLOCK, false, Some("/region")));
        assert!(!stays(CUT, true, Some("/region")) && !stays(BLOCK, true, None));
    }

    #[test]
    fn json_output_has_the_same_facts() {
        let effect = effect(0, false, &["eu-central"]);
        let (out, error) = render_output(Format::Json, person(false), CUT, effect, true, true);
        let expected = serde_json::json!({
            "agreed": true, "receipt": "r-1", "may_return": true, "region": "us-east", "ended": 0,
            "known": false, "is_home": true, "elsewhere": ["eu-central"],
        });
        assert_eq!(serde_json::from_str::<serde_json::Value>(&out).unwrap(), expected);
        assert!(!error.is_empty());
    }
}
