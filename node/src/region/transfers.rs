//! `exequatur region transfers`: lists what may cross the region's borders.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use exequatur_core::region::RegionId;
use exequatur_policy::{
    agreement::{Keeping, OnwardTransfer, Recipient, Terms},
    config::{ArchiveContent, CompiledConfig},
    region_policy::{Resource, TokenForm},
};
use exequatur_server::admin::agreements::ListOnwardTransfers;
use serde::Serialize;

use super::onward::write_onward;
use crate::{
    CliError, Output,
    in_force::{Rules, RulesArguments},
    output::count_with_noun,
};

const DAY_SECONDS: u32 = 86_400;

#[derive(Debug, Args)]
#[command(after_help = "\
Lists the rules of the revision in force, or those of the region file if no node runs. It writes
Markdown, for a record of processing activities, or JSON with `--output json`.

Examples:
  exequatur region transfers > transfers.md
  exequatur region transfers --config region.toml --federation federation.json")]
pub(crate) struct Transfers {
    #[command(flatten)]
    rules: RulesArguments,
}

/// The register of a region's border rules.
#[derive(Serialize)]
struct Borders<'a> {
    region: &'a str,
    /// The revision in force, or `None` if the rules are those of a file.
    revision: Option<u64>,
    transfers: Vec<Entry<'a>>,
    imports: Vec<Import<'a>>,
    /// The services that get the provider's ids of users, here and from a stand-in.
    provider_ids: Vec<ProviderIdEntry<'a>>,
    /// The version of the federation document that names the stand-ins. Without one, they are unknown.
    federation_version: Option<u64>,
    stand_ins: Vec<StandInEntry<'a>>,
    /// The stand-ins of the regions to which this one sends users or tokens.
    stand_ins_of_receivers: Vec<StandInEntry<'a>>,
    /// The regions whose gateways may forward requests of this region's users, with their jurisdictions.
    forwarded_by: BTreeMap<&'a str, &'a str>,
    /// The regions that get logout tokens, which identify users.
    logouts_to: BTreeSet<&'a str>,
    security_events_to: BTreeSet<&'a str>,
    /// The regions that may introspect tokens. They get no claims of users.
    introspected_in: BTreeSet<&'a str>,
    /// The archives that get audit records, which are pseudonymous personal data.
    archives: Vec<ArchiveEntry<'a>>,
    /// The streams, which get the same records.
    streams: BTreeSet<Recipient>,
    /// What regions do with records of each other's users, or `None` if no node was asked.
    onward_transfers: Option<Vec<OnwardTransfer>>,
}

#[derive(Serialize)]
struct ArchiveEntry<'a> {
    name: &'a str,
    jurisdiction: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    legal_basis: Option<&'static str>,
}

/// A region that may serve the users of another one.
#[derive(Serialize)]
struct StandInEntry<'a> {
    home: &'a str,
    home_jurisdiction: &'a str,
    stand_in: &'a str,
    stand_in_jurisdiction: &'a str,
    /// The time for which the stand-in keeps personal data. Without a running node, only its own file has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    keeps_seconds: Option<u32>,
}

/// A rule for transfers to another region.
#[derive(Serialize)]
struct Entry<'a> {
    id: &'a str,
    line: usize,
    to: &'a str,
    clients: Vec<&'a str>,
    purposes: &'a [String],
    legal_basis: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<&'a str>,
    claims: &'a [String],
    scopes: &'a [String],
    token_seconds: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    acr: Option<&'a str>,
    /// The last day on which the rule holds.
    last_day: String,
    owner: &'a str,
}

/// A service that gets the provider's ids of the region's own users.
#[derive(Serialize)]
struct ProviderIdEntry<'a> {
    resource: &'a str,
    /// The provider's issuer.
    issuer: &'a str,
    /// The last day on which tokens have the id in addition to the pseudonym, or `None` if the id
    /// is `sub`.
    last_day: Option<String>,
    /// True if everyone who holds a token can read the id, and not only the service.
    is_readable: bool,
}

impl<'a> ProviderIdEntry<'a> {
    fn new(resource: &'a Resource) -> Option<Self> {
        let ids = resource.provider_ids.as_ref()?;
        Some(Self {
            resource: &resource.id,
            issuer: &ids.issuer,
            last_day: ids.last_day(),
            is_readable: resource.form == TokenForm::Jwt,
        })
    }

    fn write_all(entries: &[Self], out: &mut dyn std::io::Write) -> std::io::Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        writeln!(
            out,
            "\n## Services that get the provider's ids\n\nThese services can link the region's own users \
             with the provider, and with everyone else who has the same ids. An erasure in the region \
             does not end that. A stand-in gives them the same ids. No border grant has one.\n\n\
             | service | ids of | as | readable by |\n|---|---|---|---|"
        )?;
        for entry in entries {
            let claim = (entry.last_day.as_ref())
                .map_or_else(|| "`sub`".to_owned(), |day| format!("`provider_sub`, until {day}"));
            let readers = if entry.is_readable { "every holder of a token" } else { "the service" };
            let resource = cell(entry.resource);
            writeln!(out, "| {resource} | {} | {claim} | {readers} |", cell(entry.issuer))?;
        }
        Ok(())
    }
}

/// The rules for users who arrive from another region.
#[derive(Serialize)]
struct Import<'a> {
    from: &'a str,
    purposes: Vec<&'a str>,
    claims: Vec<&'a str>,
    scopes: Vec<&'a str>,
}

impl Transfers {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let rules = self.rules.load()?;
        let mut borders = Borders::new(&rules);
        if rules.revision.is_some() {
            borders.add_onward(self.rules.connection.send(&ListOnwardTransfers {})?);
        }
        output.result(&borders, |out| {
            borders.write(out)?;
            write_onward(borders.onward_transfers.as_deref(), &rules.configured.compiled, out)
        })
    }
}

impl<'a> Borders<'a> {
    fn new(rules: &'a Rules) -> Self {
        let compiled = &rules.configured.compiled;
        let policy = &compiled.policy;
        let transfers = policy.transfers.values().map(|rule| Entry {
            id: &rule.id,
            line: rule.line,
            to: rule.to.as_str(),
            clients: rule.clients.keys().map(|client| client.as_str()).collect(),
            purposes: &rule.purposes,
            legal_basis: rule.legal_basis.code.as_str(),
            note: rule.legal_basis.note.as_deref(),
            claims: &rule.claims,
            scopes: &rule.scopes,
            token_seconds: rule.limits.ttl.seconds(),
            acr: rule.limits.acr.as_deref(),
            last_day: rule.limits.last_day(),
            owner: &rule.owner,
        });
        let texts = |set: &'a BTreeSet<String>| set.iter().map(String::as_str).collect();
        let imports = policy.imports.values().map(|rule| Import {
            from: rule.from.as_str(),
            purposes: texts(&rule.purposes),
            claims: texts(&rule.claims),
            scopes: texts(&rule.scopes),
        });
        let logouts =
            policy.upstreams.values().flat_map(|upstream| upstream.forward_logouts.keys());
        let events = policy.upstreams.values().filter(|upstream| upstream.forwards_events());
        let events = events.flat_map(|upstream| upstream.forward_logouts.keys());
        let readers = policy.resources.values().flat_map(|resource| &resource.introspect_in);
        let archives = compiled.settings.audit.archives.iter();
        let archives =
            archives.filter(|archive| archive.content == ArchiveContent::Records).map(|archive| {
                let legal_basis = archive.legal_basis.map(|code| code.as_str());
                ArchiveEntry {
                    name: &archive.name,
                    jurisdiction: archive.jurisdiction.as_str(),
                    legal_basis,
                }
            });
        let receivers = Terms::receivers(policy);
        Self {
            archives: archives.collect(),
            streams: Keeping::from_config(compiled).streams,
            onward_transfers: None,
            region: policy.region.as_str(),
            transfers: transfers.collect(),
            imports: imports.collect(),
            provider_ids: policy.resources.values().filter_map(ProviderIdEntry::new).collect(),
            revision: rules.revision,
            federation_version: rules.has_document.then_some(compiled.federation.version),
            stand_ins: stand_ins(compiled, |home, stand_in| {
                [home, stand_in].contains(&&policy.region)
            }),
            stand_ins_of_receivers: stand_ins(compiled, |home, stand_in| {
                receivers.contains(home) && *stand_in != policy.region
            }),
            forwarded_by: (policy.gateway.iter().flat_map(|gateway| &gateway.forwarded_by))
                .map(|(region, jurisdiction)| (region.as_str(), jurisdiction.as_str()))
                .collect(),
            logouts_to: logouts.map(RegionId::as_str).collect(),
            security_events_to: events.map(RegionId::as_str).collect(),
            introspected_in: readers.map(RegionId::as_str).collect(),
        }
    }

    fn add_onward(&mut self, transfers: Vec<OnwardTransfer>) {
        for entry in &mut self.stand_ins {
            let agreed = transfers.iter().find(|transfer| {
                transfer.home.as_str() == entry.home && transfer.host.as_str() == entry.stand_in
            });
            let terms = agreed.map(|transfer| &transfer.in_force);
            entry.keeps_seconds = terms.map(|terms| terms.keep).or(entry.keeps_seconds);
        }
        self.onward_transfers = Some(transfers);
    }

    fn write(&self, out: &mut dyn std::io::Write) -> std::io::Result<()> {
        self.write_rules(out)?;
        ProviderIdEntry::write_all(&self.provider_ids, out)?;
        self.write_stand_ins(out)?;
        let names = |regions: &BTreeSet<&str>| format_list(&Vec::from_iter(regions));
        writeln!(out, "\n## Other data\n")?;
        writeln!(
            out,
            "- Regions that get logout tokens, which identify users: {}",
            names(&self.logouts_to)
        )?;
        writeln!(
            out,
            "- Regions that get security events, which identify users: {}",
            names(&self.security_events_to)
        )?;
        writeln!(
            out,
            "- Regions that may introspect tokens, without claims of users: {}",
            names(&self.introspected_in)
        )?;
        for (region, jurisdiction) in &self.forwarded_by {
            writeln!(
                out,
                "- Requests of this region's users may pass through the gateway of {region} \
                 ({jurisdiction}), with the whole global token, the body and the answer"
            )?;
        }
        for StandInEntry { home, stand_in, stand_in_jurisdiction, .. } in
            &self.stand_ins_of_receivers
        {
            writeln!(
                out,
                "- In a failover of {home}, the tokens for that region reach {stand_in} \
                 ({stand_in_jurisdiction}), which refuses them"
            )?;
        }
        for Recipient { name, jurisdiction, .. } in &self.streams {
            writeln!(out, "- The stream `{name}` in {jurisdiction} gets audit events")?;
        }
        self.archives.iter().try_for_each(|ArchiveEntry { name, jurisdiction, legal_basis }| {
            let basis = legal_basis.map(|code| format!(" ({code})")).unwrap_or_default();
            writeln!(out, "- The archive `{name}` in {jurisdiction} gets audit records{basis}")
        })
    }

    fn write_stand_ins(&self, out: &mut dyn std::io::Write) -> std::io::Result<()> {
        writeln!(out, "\n## Stand-ins\n")?;
        let Some(version) = self.federation_version else {
            return writeln!(
                out,
                "Unknown without the federation document: add --address or --federation."
            );
        };
        if self.stand_ins.is_empty() {
            return writeln!(out, "None in version {version} of the federation document.");
        }
        writeln!(
            out,
            "By version {version} of the federation document. A stand-in has the secrets for pseudonyms and \
             revocations at all times, and keeps the region's files encrypted with a key that it does not \
             get. During an outage or a drill, it gets the global tokens of \
             users, with all claims. Its audit log keeps their ids at the provider and their \
             pseudonyms.\n\n| users of | stand-in | personal data is kept for |\n|---|---|---|"
        )?;
        for entry in &self.stand_ins {
            let StandInEntry { home, home_jurisdiction, stand_in, stand_in_jurisdiction, .. } =
                entry;
            let kept = match entry.keeps_seconds {
                Some(seconds) if seconds.is_multiple_of(DAY_SECONDS) => {
                    count_with_noun(seconds / DAY_SECONDS, "day")
                }
                Some(seconds) => count_with_noun(seconds, "second"),
                None => format!("`audit.keep` of {stand_in}"),
            };
            writeln!(
                out,
                "| {home} ({home_jurisdiction}) | {stand_in} ({stand_in_jurisdiction}) | {kept} |"
            )?;
        }
        Ok(())
    }

    fn write_rules(&self, out: &mut dyn std::io::Write) -> std::io::Result<()> {
        writeln!(out, "# Borders of {}\n", self.region)?;
        let source = self
            .revision
            .map_or("the region file".to_owned(), |number| format!("revision {number}"));
        let state = if self.revision.is_some() {
            "is in force"
        } else {
            "may differ from the revision in force"
        };
        writeln!(
            out,
            "These are the rules of {source}, which {state}. `exequatur approve` lists those that wait for an approval."
        )?;
        writeln!(out, "\n## Out\n")?;
        if self.transfers.is_empty() {
            writeln!(out, "None: {source} has no `[[transfer]]`.")?;
        } else {
            writeln!(
                out,
                "| rule | to | purposes | legal basis | claims | scopes | last day | owner |"
            )?;
            writeln!(out, "|---|---|---|---|---|---|---|---|")?;
        }
        for entry in &self.transfers {
            let basis = entry.note.map_or_else(
                || entry.legal_basis.to_owned(),
                |note| format!("{}: {}", entry.legal_basis, cell(note)),
            );
            writeln!(
                out,
                "| {} | {} | {} | {basis} | {} | {} | {} | {} |",
                entry.id,
                entry.to,
                format_list(entry.purposes),
                format_list(entry.claims),
                format_list(entry.scopes),
                entry.last_day,
                entry.owner
            )?;
        }
        writeln!(out, "\n## In\n")?;
        if self.imports.is_empty() {
            return writeln!(out, "None: {source} has no `[[import]]`.");
        }
        writeln!(out, "| from | purposes | claims | scopes |\n|---|---|---|---|")?;
        for import in &self.imports {
            let purposes = format_list(&import.purposes);
            let claims = format_list(&import.claims);
            let from = import.from;
            writeln!(out, "| {from} | {purposes} | {claims} | {} |", format_list(&import.scopes))?;
        }
        Ok(())
    }
}

/// Returns the stand-ins of the region, and the regions that it is a stand-in of.
fn stand_ins(
    compiled: &CompiledConfig,
    is_listed: impl Fn(&RegionId, &RegionId) -> bool,
) -> Vec<StandInEntry<'_>> {
    let CompiledConfig { policy, federation, settings, .. } = compiled;
    let jurisdiction = |region| {
        policy.region_jurisdictions.get(region).map_or("", |jurisdiction| jurisdiction.as_str())
    };
    let mut entries = Vec::new();
    for (home, region) in &federation.regions {
        for stand_in in region.roles.stand_ins.iter().filter(|stand_in| is_listed(home, stand_in)) {
            entries.push(StandInEntry {
                home: home.as_str(),
                home_jurisdiction: jurisdiction(home),
                stand_in: stand_in.as_str(),
                stand_in_jurisdiction: jurisdiction(stand_in),
                keeps_seconds: (*stand_in == policy.region).then(|| settings.audit.keep.seconds()),
            });
        }
    }
    entries
}

fn format_list(texts: &[impl AsRef<str>]) -> String {
    let texts: Vec<&str> = texts.iter().map(AsRef::as_ref).collect();
    if texts.is_empty() { "none".to_owned() } else { cell(&texts.join(", ")) }
}

/// Escapes a text for a cell of a Markdown table.
fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace(['\r', '\n'], " ")
}
