//! The one table of all that can leave.

use std::collections::BTreeSet;

use exequatur_policy::flows::{
    Data, Derivation, Flow, FlowPath, FlowState, Register, RegisterEntry, Source,
};

use super::document::{Block, Row};

const HEADS: [&str; 8] =
    ["what", "path", "receiver", "jurisdiction", "legal basis", "owner", "last day", "line"];

/// Returns the table. Each claim that a rule or a condition sends has a row, and what else goes the same way
/// shares one. `entries` are in the order of the register.
pub(super) fn flows(register: &Register<'_>, entries: &[&RegisterEntry]) -> Block {
    let providers = register.compiled.policy.providers.values();
    let providers: BTreeSet<&str> =
        providers.map(|provider| provider.declared_issuer.as_str()).collect();
    let names_provider = providers.len() > 1;
    let mut rows = Vec::new();
    for group in entries.chunk_by(|one, other| is_same_way(one, other)) {
        let Some(first) = group.first() else { continue };
        let flows = || group.iter().map(|entry| &entry.flow);
        let receivers = distinct(flows().map(receiver)).join(", ");
        let what = |flow: &Flow| describe(flow, names_provider);
        let mut lines = distinct(flows().filter(|flow| has_own_row(&flow.data)).map(what));
        let shared = || flows().filter(|flow| !has_own_row(&flow.data));
        let mut rest = distinct(shared().filter(|flow| !is_claim(&flow.data)).map(what));
        let fields = distinct(shared().filter(|flow| is_claim(&flow.data)).map(what));
        if !fields.is_empty() {
            rest.push(format!("fields of the protocol: {}", fields.join(", ")));
        }
        if !rest.is_empty() {
            lines.push(rest.join("; "));
        }
        rows.extend(lines.iter().map(|line| row(line, &receivers, first, register)));
    }
    Block::Table { heads: HEADS.into(), rows }
}

/// Explains the paths and the marks that the table has.
pub(super) fn legend(entries: &[&RegisterEntry]) -> Block {
    let paths: BTreeSet<FlowPath> = entries.iter().map(|entry| entry.flow.path).collect();
    let mut lines: Vec<String> =
        paths.into_iter().map(|path| format!("{}: {}", path.as_str(), explain(path))).collect();
    if entries.iter().any(|entry| is_claim(&entry.flow.data)) {
        lines.push(
            "A claim is shown with its place in the provider's token, what is done with it, and its name \
             at the receiver. `keep` sends the value unchanged."
                .to_owned(),
        );
    }
    for (state, meaning) in [
        (
            FlowState::Closed,
            "CLOSED: the files name the path, but it breaks a guarantee and is not used.",
        ),
        (FlowState::Expired, "EXPIRED: the last day has passed."),
    ] {
        if entries.iter().any(|entry| entry.state == state) {
            lines.push(meaning.to_owned());
        }
    }
    Block::List(lines)
}

const fn explain(path: FlowPath) -> &'static str {
    match path {
        FlowPath::BorderGrant => {
            "a user calls a service in another region, which gets a pass with the listed data. Through a \
             gateway's route, the request itself crosses too."
        }
        FlowPath::IdentityAssertion => "the same, for a server outside the federation.",
        FlowPath::Introspection => "another region checks a token of this one, and can read it.",
        FlowPath::StandIn => {
            "another region serves this region's users in an outage or a drill. It has the rules and the \
             secrets at all times, and its audit log keeps the users' ids and pseudonyms."
        }
        FlowPath::ReceiverStandIn => {
            "while a receiver is out of service, what is sent to its address reaches its stand-in."
        }
        FlowPath::ForwardedLogout => {
            "the region passes on messages of the provider, which identify the user and can have any claim."
        }
        FlowPath::AuditCopy => {
            "records of who got which token. They have names of claims, but no values."
        }
        FlowPath::Ledger => {
            "the list that all regions share, so that a revocation holds everywhere."
        }
        FlowPath::SubjectRequest => {
            "other regions are searched when a person asks for a copy or an erasure."
        }
        FlowPath::Gateway => {
            "a request arrives at the gateway of another region, which forwards it here."
        }
    }
}

/// Returns whether two flows differ only in their data. Every region gets the same by being a member, so
/// those of one jurisdiction share a row.
fn is_same_way(one: &RegisterEntry, other: &RegisterEntry) -> bool {
    let is_of_members = [FlowPath::Ledger, FlowPath::SubjectRequest].contains(&one.flow.path);
    one.flow.path == other.flow.path
        && one.flow.exit == other.flow.exit
        && one.flow.basis == other.flow.basis
        && one.flow.receiver.jurisdiction == other.flow.receiver.jurisdiction
        && (is_of_members || one.flow.receiver == other.flow.receiver)
}

const fn is_claim(data: &Data) -> bool {
    matches!(data, Data::Claim(_))
}

fn has_own_row(data: &Data) -> bool {
    matches!(data, Data::Claim(source)
        if source.class.is_some() || source.derivation == Some(Derivation::Condition))
}

fn describe(flow: &Flow, names_provider: bool) -> String {
    let Flow { data, path, .. } = flow;
    match (data, path) {
        (Data::Claim(source), _) => describe_claim(source, names_provider),
        (Data::GlobalToken, FlowPath::StandIn) => {
            format!("{data}, with every claim, and the paths and queries of requests")
        }
        // A gateway is the only other way for the whole token, also to the stand-in of its region.
        (Data::GlobalToken, _) => {
            format!("{data}, with every claim, and whole requests with their bodies and answers")
        }
        _ => data.to_string(),
    }
}

fn describe_claim(source: &Source, names_provider: bool) -> String {
    let class = source.class.map(|class| format!(", class {}", class.as_str()));
    let provider = names_provider.then(|| format!(", from {}", source.provider));
    format!("{source}{}{}", class.unwrap_or_default(), provider.unwrap_or_default())
}

/// Names a receiver with its address, and with the region through which it gets the data.
pub(super) fn receiver(flow: &Flow) -> String {
    let name = &flow.receiver.name;
    match (&flow.receiver.via, &flow.receiver.address, flow.path) {
        (Some(host), _, FlowPath::ReceiverStandIn) => format!("{name}, in place of {host}"),
        (Some(host), ..) => format!("{name} of {host}"),
        (None, Some(address), FlowPath::Gateway) => format!("{name}, which forwards to {address}"),
        (None, Some(address), _) => format!("{name} at {address}"),
        (None, None, _) => name.clone(),
    }
}

fn row(what: &str, receivers: &str, entry: &RegisterEntry, register: &Register<'_>) -> Row {
    let RegisterEntry { flow, state } = entry;
    let has_ended = *state != FlowState::Open;
    let mark =
        if has_ended { format!("{}: ", state.as_str().to_uppercase()) } else { String::new() };
    let basis = flow.basis.as_ref();
    let legal = match basis.map(|basis| (basis.legal.code.as_str(), &basis.legal.note)) {
        Some((code, Some(note))) => format!("{code}: {note}"),
        Some((code, None)) => code.to_owned(),
        None if register.is_abroad(flow) => "not stated".to_owned(),
        None => "-".to_owned(),
    };
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let line = flow.place.line;
    let cells = vec![
        format!("{mark}{what}"),
        flow.path.as_str().to_owned(),
        receivers.to_owned(),
        flow.receiver.jurisdiction.as_ref().map_or("unknown", |place| place.as_str()).to_owned(),
        legal,
        or_dash(basis.and_then(|basis| basis.owner.clone())),
        or_dash(basis.and_then(|basis| basis.last_day())),
        flow.place.file.as_ref().map_or_else(|| line.to_string(), |file| format!("{file}:{line}")),
    ];
    Row { cells, has_ended }
}

/// Returns each text once, in the order in which they come.
pub(super) fn distinct(texts: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    texts.filter(|text| seen.insert(text.clone())).collect()
}
