//! `required_claims`, and clients that authenticate with a token of a `[[provider]]`.

use exequatur_core::time::Ttl;

use super::{
    auth_table::AuthTable,
    diagnostic::{Location, Report},
    federation::Federation,
    key::At,
    preset::{Product, owner_claims},
    profile::markers,
    provider_table::ProviderTable,
};
use crate::{
    claims::Pointer,
    client::{AssertionAudience, ClientAuth, Workload, WorkloadSubject},
    trust::{AssertionRules, Marker},
};

/// The characters between the parts of a workload's `sub`.
const SEPARATORS: [char; 2] = [':', '/'];
/// The first parts of `sub` that are followed by a second one that all workloads share.
const LONG_PREAMBLES: [&str; 2] = ["spiffe", "system"];
/// The parts of a `sub` with slashes that announce a value: those of SPIFFE and CircleCI.
const LABELS: [&str; 3] = ["ns", "project", "sa"];
/// Claims whose value is the same for all jobs of a platform, or that a job chooses.
const NO_IDENTITY: [&str; 2] = ["/aud", "/iss"];

/// Reads `client_assertion` of a `[[provider]]`.
pub(super) fn assertion_rules(
    table: &At<ProviderTable>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<AssertionRules> {
    let table = table.client_assertion.get()?;
    // Another region receives the tokens that name it, and could use them to authenticate here.
    for audience in table.audience.items() {
        let is_below = |issuer: &str| {
            audience
                .strip_prefix(issuer)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        if let Some((region, _)) =
            federation.regions.iter().find(|(_, description)| is_below(&description.issuer))
        {
            let message = format!("`{}` is an address of the region `{region}`", audience.value);
            let hint = "remove it: each region accepts its own issuer, and no other region's";
            report.error(&audience.location, message, Some(hint.to_owned()));
        }
    }
    let age_max = table.age_max.duration()?;
    if age_max.value == Ttl::default() {
        report.error(&age_max.location, "`age_max` must be at least 1s", None);
    }
    Some(AssertionRules { audience: table.audience.strings(), age_max: age_max.value })
}

/// Returns the requirements on the claims of a `[[provider]]`: those of the file, and those of the
/// preset, unless the file names the accepted values of their member.
pub(super) fn required_claims(
    table: &At<ProviderTable>,
    of_preset: Vec<Marker>,
    report: &mut Report<'_>,
) -> Vec<Marker> {
    let mut conditions = markers(&table.required_claims, report);
    let mut issuers = table.issuer.text().into_iter().chain(table.issuer_aliases.texts());
    if issuers.any(|issuer| Product::needs_owner(table.preset.cloned(), &issuer)) {
        check_owner(table, &conditions, &table.required_claims.location, report);
    }
    // A requirement that merely happens to allow what the preset excludes does not replace it.
    let replaces = |own: &Marker, of_preset: &Marker| match (own, of_preset) {
        _ if own.member() != of_preset.member() => false,
        (Marker::StartsWith(_, start), Marker::StartsOtherwise(_, excluded)) => {
            start.starts_with(excluded)
        }
        _ => own.texts().is_some(),
    };
    let is_new = |marker: &Marker| !conditions.iter().any(|own| replaces(own, marker));
    let others: Vec<Marker> = of_preset.into_iter().filter(is_new).collect();
    conditions.extend(others);
    conditions
}

/// Demands a requirement on the owner of the jobs. Without it, everyone who can run a job on the
/// platform gets an acceptable token, because a job chooses the audience of its token. Returns
/// whether the platform is known to serve several owners.
pub(super) fn check_owner(
    table: &At<ProviderTable>,
    conditions: &[Marker],
    location: &Location,
    report: &mut Report<'_>,
) -> bool {
    let mut is_shared = false;
    for issuer in table.issuer.text().into_iter().chain(table.issuer_aliases.texts()) {
        let claims = owner_claims(table.preset.cloned(), &issuer);
        is_shared |= !claims.is_empty();
        require_owner(&issuer, claims, conditions, location, report);
    }
    is_shared
}

fn require_owner(
    issuer: &At<String>,
    claims: &[&str],
    conditions: &[Marker],
    location: &Location,
    report: &mut Report<'_>,
) {
    let [first, others @ ..] = claims else { return };
    let names_owner = |marker: &Marker| {
        let at = marker.member().map_or("", Pointer::as_str);
        // Every job of GitHub and GitLab has such a claim and people do not, so its absence excludes
        // all jobs.
        let is_of_all = at == *first && ["/repository_owner_id", "/project_id"].contains(first);
        (matches!(marker, Marker::Equals(..) | Marker::OneOf(..)) && claims.contains(&at))
            || (matches!(marker, Marker::Absent(_)) && is_of_all)
    };
    if conditions.iter().any(names_owner) {
        return;
    }
    let message = format!(
        "`required_claims` does not name the owner of the jobs, so this region would accept the \
        jobs of every user of `{}`",
        issuer.value
    );
    let hint = format!(
        "write required_claims = [{{ at = \"{first}\", equals = \"…\" }}], or use `{}`",
        others.join("` or `")
    );
    report.error(location, message, Some(hint));
}

/// Reads the authentication with a token of a `[[provider]]`.
pub(super) fn compile(
    table: &At<AuthTable>,
    audience: AssertionAudience,
    report: &mut Report<'_>,
) -> Option<ClientAuth> {
    let provider = table.provider.string()?;
    let required_claims = markers(&table.required_claims, report);
    let subject = match (table.subject.is_set, table.subject_prefix.is_set) {
        (true, true) => {
            let message = "`subject_prefix` cannot be used with `subject`";
            report.error(
                &table.subject_prefix.location,
                message,
                Some("remove one of them".to_owned()),
            );
            return None;
        }
        (true, false) => exact_subject(table.subject.text()?, report),
        (false, true) => subject_prefix(table.subject_prefix.text()?, report)?,
        (false, false)
            if required_claims.iter().any(|claim| identifying_claim(claim).is_some()) =>
        {
            WorkloadSubject::Any
        }
        (false, false) => {
            let message = "`provider` needs `subject`: without it, every service of the provider would \
                           authenticate this client";
            let hint = "write subject = \"…\" with the exact `sub` of the client's tokens, or \
                        `subject_prefix`, or `required_claims` with `equals` for the id of a project";
            report.error(&table.location, message, Some(hint.to_owned()));
            return None;
        }
    };
    Some(ClientAuth::Workload(Workload { provider, subject, required_claims, audience }))
}

fn exact_subject(subject: At<String>, report: &mut Report<'_>) -> WorkloadSubject {
    if let Some((start, _)) = subject.split_once('*') {
        let hint = format!(
            "for every `sub` that starts this way, write subject_prefix = {:?}",
            whole_parts(start)
        );
        let message = "`subject` is compared exactly, so `*` matches only itself";
        report.warning(&subject.location, message, Some(hint));
    }
    WorkloadSubject::Exact(subject.value)
}

/// Returns the start of a text up to its last separator.
fn whole_parts(text: &str) -> &str {
    text.trim_end_matches(|c| !SEPARATORS.contains(&c))
}

/// Returns the parts of a prefix, without a last one that only announces the next value.
pub(super) fn values(prefix: &str) -> Vec<&str> {
    let mut parts: Vec<&str> = prefix.split(SEPARATORS).filter(|part| !part.is_empty()).collect();
    let is_path = prefix.ends_with('/');
    parts.pop_if(|last| is_path && LABELS.contains(last));
    parts
}

fn subject_prefix(prefix: At<String>, report: &mut Report<'_>) -> Option<WorkloadSubject> {
    let text = prefix.as_str();
    let parts = values(text);
    let shared = 1 + usize::from(parts.first().is_some_and(|first| LONG_PREAMBLES.contains(first)));
    // Other customers of a platform choose their own names, so a prefix must include the whole name
    // of the owner.
    let (message, hint) = if text.contains('*') {
        ("`subject_prefix` is no pattern".to_owned(), "write only the text before `*`".to_owned())
    } else if parts.len() <= shared {
        let hint = "continue it with an owner, a project or a namespace, as in \
                    \"system:serviceaccount:shop:\", or use `required_claims` in its place";
        (format!("`{text}` can be the start of every `sub` of the provider"), hint.to_owned())
    } else if !text.ends_with(SEPARATORS) {
        let hint = format!(
            "end it with the `:` or `/` that follows in `sub`. To accept a part of a name, write \
             {:?}, and a requirement with `starts_with` in `required_claims`",
            whole_parts(text)
        );
        (format!("`{text}` is also the start of `{text}-of-others`"), hint)
    } else {
        return Some(WorkloadSubject::Prefix(prefix.value));
    };
    report.error(&prefix.location, message, Some(hint));
    None
}

/// Returns the claim of a requirement that can select the jobs of one owner.
pub(super) fn identifying_claim(condition: &Marker) -> Option<&str> {
    let is_flag = |value: &String| value == "true" || value == "false";
    condition.texts().filter(|values| !values.iter().any(is_flag))?;
    condition.member().map(Pointer::as_str).filter(|at| !NO_IDENTITY.contains(at))
}
