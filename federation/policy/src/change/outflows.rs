//! Groups the flows that a change adds and ends, so that a plan stays short.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    config::CompiledConfig,
    flows::{Data, Flow, FlowChange, ProviderServer, Recipient, Recipients, provider_servers},
};

/// The data that one receiver gets by one path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Outflow {
    /// The receiver with its jurisdiction, such as `us-east (US)`.
    pub receiver: String,
    /// True if that jurisdiction is not the region's own, or is unknown.
    pub is_abroad: bool,
    /// The way out of the region, such as `border grant`.
    pub path: String,
    /// The line that permits it, such as `line 12`. Data that no longer leaves has none, and neither has
    /// a receiver without a declared jurisdiction, such as a provider's server or the address of a route.
    pub place: Option<String>,
    /// Each kind of data in words.
    pub data: Vec<String>,
}

/// Returns what newly leaves the region, and what no longer does. Other jurisdictions come first.
///
/// Flows of closed exits count on neither side. Otherwise the removal of a guarantee would open an exit, and
/// the plan would say that nothing newly leaves.
pub(super) fn compare(
    old: Option<&CompiledConfig>,
    new: &CompiledConfig,
) -> (Vec<Outflow>, Vec<Outflow>) {
    let before: Vec<Flow> = old.into_iter().flat_map(CompiledConfig::open_flows).cloned().collect();
    let after: Vec<Flow> = new.open_flows().cloned().collect();
    let providers: BTreeSet<&str> = before.iter().chain(&after).filter_map(provider).collect();
    let words = |flow: &Flow| match provider(flow).filter(|_| providers.len() > 1) {
        Some(issuer) => format!("{}, from {issuer}", flow.data),
        None => flow.data.to_string(),
    };
    // The words leave out most parameters of a rule, so two different flows can read alike.
    let wording = |flow: &Flow| (flow.path, flow.receiver.to_string(), words(flow));
    let FlowChange { added, mut ended } = FlowChange::between(&before, &after);
    let ended_wordings: BTreeSet<_> = ended.iter().copied().map(wording).collect();
    let added_wordings: BTreeSet<_> = added.iter().copied().map(wording).collect();
    ended.retain(|flow| !added_wordings.contains(&wording(flow)));

    let leaves = group(new, &added, |flow| {
        let is_replaced = ended_wordings.contains(&wording(flow));
        let remark = if is_replaced { ", by a changed rule" } else { "" };
        (Some(flow.place.to_string()), words(flow) + remark)
    });
    let [earlier, later] =
        [old, Some(new)].map(|side| side.map(provider_servers).unwrap_or_default());
    let (given, withdrawn) = compare_recipients(old, new);
    let leaves = later.difference(&earlier).map(to_server).chain(given).chain(leaves);
    let ends = earlier.difference(&later).map(to_server).chain(withdrawn);
    (leaves.collect(), ends.chain(group(new, &ended, |flow| (None, words(flow)))).collect())
}

/// Returns what recipients newly get, and what they no longer get.
///
/// The address of a route is a destination like any other. Services and clients count only with guaranteed
/// claims: the rest of the plan has their other claims.
fn compare_recipients(
    old: Option<&CompiledConfig>,
    new: &CompiledConfig,
) -> (Vec<Outflow>, Vec<Outflow>) {
    let guarantees = old.into_iter().chain([new]).flat_map(|side| &side.guarantees);
    let guarantees: Vec<_> = guarantees.collect();
    let is_listed = |recipient: Recipient<'_>, data: &Data| {
        let is_field = matches!(data, Data::Claim(source) if source.class.is_none());
        matches!(recipient, Recipient::Address(_)) && !is_field
            || guarantees.iter().any(|guarantee| guarantee.covers(data))
    };
    let before = old.map(Recipients::new).unwrap_or_default();
    let after = Recipients::new(new);
    let [added, ended] =
        [after.beyond(&before, is_listed), before.beyond(&after, is_listed)].map(|found| {
            found
                .into_iter()
                .map(|(recipient, data)| (recipient, data.to_string()))
                .collect::<BTreeSet<_>>()
        });
    let given = added.iter().map(|entry @ (recipient, words)| {
        let remark = if ended.contains(entry) { ", by a changed rule" } else { "" };
        (*recipient, format!("{words}{remark}"))
    });
    (to_recipients(given), to_recipients(ended.difference(&added).cloned()))
}

fn to_recipients<'c>(entries: impl Iterator<Item = (Recipient<'c>, String)>) -> Vec<Outflow> {
    let mut groups = BTreeMap::<_, Vec<String>>::new();
    for (recipient, words) in entries {
        groups.entry(recipient).or_default().push(words);
    }
    let outflows = groups.into_iter().map(|(recipient, data)| Outflow {
        receiver: format!("{recipient} (unknown jurisdiction)"),
        is_abroad: true,
        path: recipient.path().to_owned(),
        place: None,
        data,
    });
    outflows.collect()
}

fn to_server(server: &ProviderServer) -> Outflow {
    Outflow {
        receiver: format!("{} (unknown jurisdiction)", server.address),
        is_abroad: true,
        path: server.role.to_owned(),
        place: None,
        data: vec![server.data.clone()],
    }
}

fn provider(flow: &Flow) -> Option<&str> {
    let Data::Claim(source) = &flow.data else { return None };
    Some(&source.provider)
}

/// Makes one entry for each receiver, path and place. `describe` returns the place and the data of a flow.
fn group(
    region: &CompiledConfig,
    flows: &[&Flow],
    describe: impl Fn(&Flow) -> (Option<String>, String),
) -> Vec<Outflow> {
    let mut groups = BTreeMap::<_, BTreeSet<String>>::new();
    for &flow in flows {
        let stays = flow.receiver.jurisdiction.as_ref() == Some(&region.policy.jurisdiction);
        let (place, data) = describe(flow);
        groups.entry((stays, flow.path, &flow.receiver, place)).or_default().insert(data);
    }
    let outflows = groups.into_iter().map(|((stays, path, receiver, place), data)| Outflow {
        receiver: receiver.to_string(),
        is_abroad: !stays,
        path: path.as_str().to_owned(),
        place,
        data: data.into_iter().collect(),
    });
    outflows.collect()
}
