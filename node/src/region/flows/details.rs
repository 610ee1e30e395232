//! What the register says below its table: purposes, inbound borders, the provider's ids, and periods.

use std::collections::BTreeSet;

use exequatur_core::region::RegionId;
use exequatur_policy::{
    agreement::OnwardTransfer,
    config::CompiledConfig,
    region_policy::{RegionPolicy, Resource, TokenForm},
    residency::BorderRule,
};
use serde::Serialize;

use super::document::Block;
use crate::output::count_with_noun;

const DAY_SECONDS: u32 = 86_400;

#[derive(Serialize)]
pub(super) struct Details<'a> {
    borders: Vec<Border<'a>>,
    inbound_borders: Vec<InboundBorder<'a>>,
    /// The services that get the provider's ids of users, here and from a stand-in.
    provider_subjects: Vec<ProviderSubjectService<'a>>,
    /// The region's stand-ins, and the regions that it stands in for, by the federation document.
    stand_ins: Vec<StandIn<'a>>,
    /// What regions do with records of each other's users, or `None` if no node was asked.
    onward_transfers: Option<&'a [OnwardTransfer]>,
}

/// The terms of a `[[border]]` that its flows do not have.
#[derive(Serialize)]
struct Border<'a> {
    id: &'a str,
    line: usize,
    to: &'a str,
    clients: Vec<&'a str>,
    purposes: &'a [String],
    scopes: &'a [String],
    token_seconds: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    acr: Option<&'a str>,
}

/// The rules for users who arrive from another region.
#[derive(Serialize)]
struct InboundBorder<'a> {
    from: &'a RegionId,
    purposes: &'a BTreeSet<String>,
    claims: &'a BTreeSet<String>,
    scopes: &'a BTreeSet<String>,
}

/// A service that gets the provider's ids of the region's own users.
#[derive(Serialize)]
struct ProviderSubjectService<'a> {
    resource: &'a str,
    /// The provider's issuer.
    issuer: &'a str,
    /// The last day on which tokens have the id in addition to the pseudonym, or `None` if the id
    /// is `sub`.
    last_day: Option<String>,
    /// True if everyone who holds a token can read the id, and not only the service.
    is_readable: bool,
}

/// A region that may serve the users of another one.
#[derive(Serialize)]
struct StandIn<'a> {
    home: &'a RegionId,
    stand_in: &'a RegionId,
    /// The time for which the stand-in keeps personal data. Without a running node, only its own file has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    keeps_seconds: Option<u32>,
}

impl<'a> Details<'a> {
    pub(super) fn new(compiled: &'a CompiledConfig, onward: Option<&'a [OnwardTransfer]>) -> Self {
        let policy = &compiled.policy;
        let inbound_borders = policy.inbound_borders.values().map(|rule| InboundBorder {
            from: &rule.from,
            purposes: &rule.purposes,
            claims: &rule.claims,
            scopes: &rule.scopes,
        });
        Self {
            borders: policy.borders.values().map(|rule| Border::new(rule, policy)).collect(),
            inbound_borders: inbound_borders.collect(),
            provider_subjects: policy
                .resources
                .values()
                .filter_map(ProviderSubjectService::new)
                .collect(),
            stand_ins: stand_ins(compiled, onward.unwrap_or_default()),
            onward_transfers: onward,
        }
    }

    /// Returns a section for each kind of detail that the region has.
    pub(super) fn blocks(&self, compiled: &CompiledConfig) -> Vec<Block> {
        let policy = &compiled.policy;
        let mut blocks = Vec::new();
        if !self.borders.is_empty() {
            let heads = ["rule", "to", "purposes", "applications", "scopes", "line"];
            blocks.push(Block::heading("Why data crosses a border"));
            blocks.push(Block::table(heads, self.borders.iter().map(Border::cells)));
        }
        if !self.inbound_borders.is_empty() {
            let rows = self.inbound_borders.iter().map(
                |InboundBorder { from, purposes, claims, scopes }| {
                    [label(from, policy), list(*purposes), list(*claims), list(*scopes)]
                },
            );
            blocks.push(Block::heading("What this region accepts from others"));
            blocks.push(Block::table(["from", "purposes", "claims", "scopes"], rows));
        }
        if !self.provider_subjects.is_empty() {
            let rows = self.provider_subjects.iter().map(ProviderSubjectService::cells);
            blocks.extend([
                Block::heading("Services that get the provider's ids"),
                Block::text(
                    "These services can link the region's own users with the provider, and with everyone \
                     else who has the same ids. An erasure in the region does not end that. A stand-in \
                     gives them the same ids. No border grant has one.",
                ),
                Block::table(["service", "ids of", "as", "readable by"], rows),
            ]);
        }
        if !self.stand_ins.is_empty() {
            let rows = self.stand_ins.iter().map(|stand_in| stand_in.cells(policy));
            blocks.extend([
                Block::heading("Who stands in for whom"),
                Block::text(
                    "This is what the federation document says. A stand-in also keeps the files of the \
                     other region, encrypted with a key that it does not get.",
                ),
                Block::table(["users of", "stand-in", "personal data is kept for"], rows),
            ]);
        }
        if let Some(transfers) = self.onward_transfers {
            blocks.push(Block::heading("Records in other regions than the user's"));
            blocks.push(Block::text(if transfers.is_empty() {
                "No terms are agreed. They begin with a border or a stand-in."
            } else {
                "A legal hold of the region that keeps the records wins over these periods, and needs no \
                 approval."
            }));
            blocks.extend(transfers.iter().flat_map(|transfer| terms(transfer, policy)));
        }
        blocks
    }
}

impl<'a> Border<'a> {
    fn new(rule: &'a BorderRule, policy: &'a RegionPolicy) -> Self {
        // A closed rule has no clients of its own any longer.
        let clients = policy.clients.values().filter(|client| client.borders.contains(&rule.id));
        Self {
            id: &rule.id,
            line: rule.line,
            to: rule.to.as_str(),
            clients: clients.map(|client| client.id.as_str()).collect(),
            purposes: &rule.purposes,
            scopes: &rule.scopes,
            token_seconds: rule.limits.ttl.seconds(),
            acr: rule.limits.acr.as_deref(),
        }
    }

    fn cells(&self) -> [String; 6] {
        [
            self.id.to_owned(),
            self.to.to_owned(),
            list(self.purposes),
            list(&self.clients),
            list(self.scopes),
            self.line.to_string(),
        ]
    }
}

impl<'a> ProviderSubjectService<'a> {
    fn new(resource: &'a Resource) -> Option<Self> {
        let ids = resource.provider_subjects.as_ref()?;
        Some(Self {
            resource: &resource.id,
            issuer: &ids.issuer,
            last_day: ids.last_day(),
            is_readable: resource.form == TokenForm::Jwt,
        })
    }

    fn cells(&self) -> [String; 4] {
        let claim = (self.last_day.as_ref())
            .map_or_else(|| "`sub`".to_owned(), |day| format!("`provider_sub`, until {day}"));
        let readers = if self.is_readable { "every holder of a token" } else { "the service" };
        [self.resource.to_owned(), self.issuer.to_owned(), claim, readers.to_owned()]
    }
}

impl StandIn<'_> {
    fn cells(&self, policy: &RegionPolicy) -> [String; 3] {
        let kept = match self.keeps_seconds {
            Some(seconds) if seconds.is_multiple_of(DAY_SECONDS) => {
                count_with_noun(seconds / DAY_SECONDS, "day")
            }
            Some(seconds) => count_with_noun(seconds, "second"),
            None => format!("`audit.keep` of {}", self.stand_in),
        };
        [label(self.home, policy), label(self.stand_in, policy), kept]
    }
}

fn stand_ins<'a>(compiled: &'a CompiledConfig, onward: &[OnwardTransfer]) -> Vec<StandIn<'a>> {
    let here = &compiled.policy.region;
    let mut entries = Vec::new();
    for (home, region) in &compiled.federation.regions {
        for stand_in in region.roles.stand_ins.iter().filter(|other| home == here || *other == here)
        {
            let agreed = onward.iter().find(|terms| terms.home == *home && terms.host == *stand_in);
            let own = (stand_in == here).then(|| compiled.settings.audit.keep.seconds());
            let keeps_seconds = agreed.map(|terms| terms.in_force.keep).or(own);
            entries.push(StandIn { home, stand_in, keeps_seconds });
        }
    }
    entries
}

fn terms(transfer: &OnwardTransfer, policy: &RegionPolicy) -> Vec<Block> {
    let OnwardTransfer { home, host, in_force, unapproved, is_rejected, is_open } = transfer;
    let heading = format!("Users of {}, in {}", label(home, policy), label(host, policy));
    let mut blocks = vec![Block::Subheading(heading)];
    if !is_open {
        blocks
            .push(Block::text("No border or stand-in is agreed now. Earlier records may remain."));
    }
    blocks.extend([Block::text("In force:"), Block::List(in_force.describe())]);
    if let Some(terms) = unapproved {
        let state = if *is_rejected { "Rejected" } else { "Proposed, and not approved" };
        blocks.extend([Block::Text(format!("{state} by {home}:")), Block::List(terms.describe())]);
    }
    blocks
}

fn label(region: &RegionId, policy: &RegionPolicy) -> String {
    match policy.region_jurisdictions.get(region) {
        Some(jurisdiction) => format!("{region} ({jurisdiction})"),
        None => region.to_string(),
    }
}

fn list(names: impl IntoIterator<Item = impl ToString>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    if names.is_empty() { "-".to_owned() } else { names.join(", ") }
}
