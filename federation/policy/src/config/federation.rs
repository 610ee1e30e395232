//! The regions as a file sees them: its own `[region]`, and the others of the federation document.
//!
//! A file may name a region that the document lacks. That is a warning, and what depends on the region
//! stays closed. So a region can leave or join without making the file of another one invalid.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::{
    issuer::tiebreaker_issuer,
    region::{Jurisdiction, RegionId, RegionNumber},
    user_text,
};
use exequatur_ledger::STAND_INS_MAX;
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::{Location, Report},
    failover::FailoverTable,
    files::Files,
    key::{At, Key, Map, Required},
    legal_basis::LegalBasisTable,
    scalar::{Day, Name, PolicyFile},
    schema::Scope,
    uri,
};
use crate::{
    federation::{
        FederationDocument, RTT_MS_MAX, RegionDescription, RegionGateway, RegionProfile,
        RegionRoles, Users,
    },
    flows::Basis,
    naming::meant,
    residency::{LegalBasis, LegalBasisCode},
};

#[derive(Deserialize, JsonSchema)]
pub(super) struct RegionTable {
    /// The region's name: lower-case letters, digits and hyphens.
    pub(super) name: Required<String>,
    /// The region's jurisdiction. Several regions may have the same.
    pub(super) jurisdiction: Required<String>,
    /// `iss` of every token issued here, exactly: an https URL without query, fragment or trailing
    /// slash. Every region needs it, except a tiebreaker.
    pub(super) issuer: Key<String>,
    /// Whether the region only votes and witnesses, so that one of two other regions can take over from
    /// the other. Its file has no issuer, providers, clients or borders, and needs no public listener.
    /// `exequatur region invite --tiebreaker` invites one. False by default.
    // The schema has no default, because a default is part of the digest of every revision.
    pub(super) tiebreaker: Key<bool>,
    /// The name of the federation that `exequatur init` founds. It never changes, and an invited region
    /// needs none.
    #[schemars(extend("default" = "exequatur"), transform = Scope::Operational)]
    pub(super) federation: Key<Name>,
    /// Regions that may serve this region's users while it is out of service, each with its
    /// jurisdiction, as in { eu-west = "EU" }. One in another jurisdiction than the region's needs a table
    /// with a legal basis, because it gets whole global tokens. Each must approve that. None by default.
    pub(super) stand_ins: Key<Map<StandInEntry>>,
    /// Lets the other regions evacuate this one to a stand-in without an operator, when it is lost.
    /// The stand-in must approve that. Off by default.
    pub(super) failover: Key<FailoverTable>,
    /// Lets the gateways of other regions forward requests of this region's users to its own, so that all
    /// regions can share one API host. Such a request passes through the other region, with its token and
    /// its body. Off by default.
    #[schemars(transform = Scope::Operational)]
    pub(super) gateway: Key<GatewayTable>,
    /// Maximum round-trip time to a node of another region, in milliseconds: the 99.9th percentile and a
    /// reserve of a tenth. A node times Raft by the highest value of all regions, from its next start on.
    #[schemars(range(min = 1, max = RTT_MS_MAX), extend("default" = 250), transform = Scope::Operational)]
    pub(super) max_rtt_ms: Key<u32>,
    /// PEM file of the CAs that sign the certificates in `cluster.tls`. All regions get it. They also
    /// accept certificates that the region's identity key has signed.
    #[schemars(transform = Scope::Operational)]
    pub(super) ca: Key<PolicyFile>,
    /// Whether the region cosigns audit checkpoints of other regions.
    #[schemars(extend("default" = true), transform = Scope::Operational)]
    pub(super) witness: Key<bool>,
    /// Whether a node of this region is preferred as Raft leader.
    #[schemars(extend("default" = false), transform = Scope::Operational)]
    pub(super) prefer_leader: Key<bool>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct GatewayTable {
    /// Where other gateways reach that of this region, such as `https://eu.api.example`.
    pub(super) address: Required<String>,
    /// The regions whose gateways may forward requests, each with its jurisdiction, as in
    /// { us-east = "US" }.
    pub(super) forwarded_by: Required<Map<String>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum StandInEntry {
    Jurisdiction(String),
    Abroad(Box<StandInAbroadTable>),
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct StandInAbroadTable {
    /// The stand-in's jurisdiction.
    jurisdiction: Required<String>,
    /// The legal basis on which it gets the global tokens of the region's users.
    legal_basis: Required<LegalBasisTable>,
    /// The role that is responsible for it. Never a person's name.
    owner: Required<Name>,
    /// Last day on which it stands in (UTC).
    expires: Required<Day>,
}

impl StandInEntry {
    /// Returns the jurisdiction that an entry names.
    pub(super) fn jurisdiction(entry: &At<Self>) -> Option<At<String>> {
        match &entry.value {
            Self::Jurisdiction(text) => Some(entry.with(text.clone())),
            Self::Abroad(table) => table.jurisdiction.text(),
        }
    }

    /// Returns the legal basis, if the entry has a valid one.
    pub(super) fn basis(&self) -> Option<Basis> {
        let Self::Abroad(table) = self else { return None };
        let legal = table.legal_basis.get()?;
        Some(Basis {
            legal: LegalBasis { code: legal.code.cloned()?, note: legal.note.string() },
            owner: Some(table.owner.string()?),
            expires: Some(table.expires.get()?.end()),
        })
    }
}

/// Checks that a stand-in in `there` has a legal basis for the users of a region in `here`.
fn check_abroad(
    (name, entry): (&String, &At<StandInEntry>),
    here: &Jurisdiction,
    there: &Jurisdiction,
    report: &mut Report<'_>,
) {
    // A table with a missing key has an error of its own.
    let lacks_basis = matches!(entry.value, StandInEntry::Jurisdiction(_))
        || entry.basis().is_some_and(|basis| basis.legal.code == LegalBasisCode::SameJurisdiction);
    if here != there && lacks_basis {
        let message = format!(
            "`{name}` would get whole global tokens of users of {here} in {there}, which needs a legal \
             basis for another jurisdiction, an owner and a last day"
        );
        let hint = format!(
            "write {name} = {{ jurisdiction = \"{there}\", legal_basis = {{ code = \"standard-clauses\" }}, \
             owner = \"privacy-office\", expires = YYYY-MM-DD }}"
        );
        report.error(&entry.location, message, Some(hint));
    }
}

impl RegionTable {
    /// Returns the region's issuer, and reports a missing or invalid one. `at` is the table's location.
    fn own_issuer(&self, at: &Location, report: &mut Report<'_>) -> Option<String> {
        if self.tiebreaker.is_true() {
            return self.name.as_str().map(tiebreaker_issuer);
        }
        if !self.issuer.is_set {
            let hint = "issuer: `iss` of every token issued here, exactly: an https URL without query, \
                        fragment or trailing slash.";
            report.error(at, "`issuer` is missing", Some(hint.to_owned()));
        }
        region_issuer(self.issuer.text()?, report)
    }
}

/// The regions that a file can name.
#[derive(Clone, Debug, Default)]
pub(super) struct Federation {
    /// The region of the file, unless its name is not valid.
    pub(super) here: Option<RegionId>,
    /// All regions, as far as they are approved.
    pub(super) regions: BTreeMap<RegionId, SharedRegion>,
    /// This region, as its file describes it.
    described: Option<SharedRegion>,
    /// The document, if there is one.
    pub(super) document: Option<FederationDocument>,
}

#[derive(Clone, Debug)]
pub(super) struct SharedRegion {
    pub(super) jurisdiction: Jurisdiction,
    pub(super) issuer: String,
}

impl Federation {
    /// Reads the identity in `[region]`, and adds the other regions of the document that are not `left_out`.
    pub(super) fn new(
        table: Option<&At<RegionTable>>,
        document: Option<&FederationDocument>,
        left_out: &BTreeSet<RegionId>,
        report: &mut Report<'_>,
    ) -> Self {
        let mut federation = Self { document: document.cloned(), ..Self::default() };
        for (name, RegionDescription { profile, .. }) in
            document.iter().flat_map(|document| &document.regions)
        {
            let jurisdiction = profile.jurisdiction.clone();
            let issuer = profile.issuer.clone();
            federation.regions.insert(name.clone(), SharedRegion { jurisdiction, issuer });
        }
        let Some(table) = table else { return federation };
        let here = table.name.text().and_then(|name| parsed(&name, RegionId::new, report));
        let jurisdiction =
            table.jurisdiction.text().and_then(|code| parsed(&code, Jurisdiction::new, report));
        let issuer = table.own_issuer(&table.location, report);
        let (Some(here), Some(jurisdiction), Some(issuer)) = (here, jurisdiction, issuer) else {
            return federation;
        };
        federation.regions.retain(|name, _| *name == here || !left_out.contains(name));
        if document.is_some_and(|document| !document.regions.contains_key(&here)) {
            let names = federation.region_names().join("`, `");
            let message = format!("the federation has no region `{here}`, but `{names}`");
            report.error(
                &table.name.location,
                message,
                Some("a region cannot be renamed".to_owned()),
            );
        } else if let Some((other, _)) = federation
            .regions
            .iter()
            .find(|(name, region)| **name != here && region.issuer == issuer)
        {
            report.error(&table.issuer.location, format!("`{other}` has this issuer"), None);
        }
        if let Some(name) = document
            .map(|document| &document.name)
            .filter(|name| table.federation.is_set && table.federation.as_str() != Some(name))
        {
            let hint = format!("write federation = \"{name}\", or remove the key");
            report.error(
                &table.federation.location,
                format!("the federation is named `{name}`"),
                Some(hint),
            );
        }
        let described = SharedRegion { jurisdiction, issuer };
        federation.here = Some(here.clone());
        if federation.approved().is_none() {
            federation.regions.insert(here, described.clone());
        }
        Self { described: Some(described), ..federation }
    }

    pub(super) fn region_names(&self) -> Vec<&str> {
        self.regions.keys().map(RegionId::as_str).collect()
    }

    /// Returns the other regions of the document.
    pub(super) fn others(&self) -> impl Iterator<Item = (&RegionId, &RegionDescription)> {
        let all = self.document.iter().flat_map(|document| &document.regions);
        all.filter(|(name, _)| Some(*name) != self.here.as_ref())
    }

    /// Returns what the document has of this region, unless no other region has to approve its file.
    pub(super) fn approved(&self) -> Option<&RegionDescription> {
        let document = self.document.as_ref()?;
        let here = self.here.as_ref()?;
        document.regions.get(here).filter(|_| !document.is_alone(here))
    }

    /// Returns whether the document has a region other than this one as a tiebreaker.
    pub(super) fn is_other_tiebreaker(&self, region: &RegionId) -> bool {
        self.here.as_ref() != Some(region)
            && self.document.as_ref().is_some_and(|document| document.is_tiebreaker(region))
    }

    /// Reads the name of a region, and warns if the document lacks it. A file names regions only to
    /// share users with them, so a tiebreaker is an error.
    pub(super) fn region(&self, text: &At<String>, report: &mut Report<'_>) -> Option<RegionId> {
        let region = parsed(text, RegionId::new, report)?;
        if self.is_other_tiebreaker(&region) && self.regions.contains_key(&region) {
            let message = format!("`{region}` is a tiebreaker, which neither has nor gets users");
            report.error(&text.location, message, Some("name another region".to_owned()));
        }
        if self.document.as_ref().is_some_and(|document| !document.regions.contains_key(&region)) {
            let message =
                format!("`{region}` is not a region of the federation, so this has no effect");
            let hint = meant(&text.value, &self.region_names());
            let hint = hint.unwrap_or_else(|| "see `exequatur region invite`".to_owned());
            report.warning(&text.location, message, Some(hint));
        }
        Some(region)
    }

    /// Returns the region as its file describes it, with the number and the identity key in the document.
    pub(super) fn describe(
        &self,
        table: &At<RegionTable>,
        users: BTreeMap<String, Users>,
        files: &Files<'_>,
        report: &mut Report<'_>,
    ) -> Option<RegionDescription> {
        let roles = RegionRoles {
            stand_ins: self.stand_ins(table, report),
            ca: table.ca.at().and_then(|file| authorities(file, files, report)),
            witness: table.witness.is_true(),
            prefer_leader: table.prefer_leader.is_true(),
            gateway: table.gateway.get().and_then(|table| self.gateway(table, report)),
        };
        let here = self.here.as_ref()?;
        let SharedRegion { jurisdiction, issuer } = self.described.clone()?;
        let max_rtt_ms = table.max_rtt_ms.cloned()?;
        let tiebreaker = table.tiebreaker.is_true();
        let profile = RegionProfile { jurisdiction, issuer, users, max_rtt_ms, tiebreaker };
        let known = self.document.as_ref().and_then(|document| document.regions.get(here));
        let (number, identity) =
            known.map_or((RegionNumber::FIRST, None), |region| (region.number, region.identity));
        let description = RegionDescription { number, identity, profile, roles };
        let size = description.size_with_identity();
        if size > RegionDescription::BYTES_MAX {
            let message = format!(
                "what other regions get of this one has {size} bytes, and can have at most {}",
                RegionDescription::BYTES_MAX
            );
            let hint = "most of it is `home_region.values` of the providers, and `region.ca`. Let the \
                        provider put the region itself into a claim, and list only its values";
            report.objection(&table.location, message, Some(hint.to_owned()));
        } else if let Some(document) = &self.document
            && let Err(fault) = document.check_profile(here, &description.profile)
        {
            // The only region of a federation serves by its file, whatever the document has.
            let (at, hint) = (&table.name.location, Some(fault.next_step()));
            if document.regions.len() > 1 {
                report.objection(at, fault.to_string(), hint);
            } else {
                report.warning(at, fault.to_string(), hint);
            }
        }
        Some(description)
    }

    fn gateway(&self, table: &GatewayTable, report: &mut Report<'_>) -> Option<RegionGateway> {
        let mut forwarded_by = BTreeMap::new();
        for (name, text) in table.forwarded_by.entries() {
            let region = self.region(&text.with(name.clone()), report);
            let (Some(region), Some(named)) = (region, parsed(text, Jurisdiction::new, report))
            else {
                continue;
            };
            let known = self.regions.get(&region).map(|other| &other.jurisdiction);
            if self.here.as_ref() == Some(&region) {
                let message = "a gateway does not forward requests to itself";
                report.error(&text.location, message, Some("name other regions".to_owned()));
            } else if let Some(known) = known.filter(|known| **known != named) {
                let message = format!(
                    "`{region}` has the jurisdiction {known}, not {named}, so it forwards no requests"
                );
                report.warning(&text.location, message, None);
            }
            forwarded_by.insert(region, named);
        }
        let text = table.address.at()?;
        let address = uri::origin(text, report)?;
        // Tokens travel to this address, so it needs TLS.
        uri::url(&text.with(address.clone()), report)?;
        Some(RegionGateway { address, forwarded_by })
    }

    /// Returns the stand-ins that have the jurisdiction which the file names.
    fn stand_ins(&self, table: &RegionTable, report: &mut Report<'_>) -> BTreeSet<RegionId> {
        if table.stand_ins.entries().count() > STAND_INS_MAX {
            report.error(
                &table.stand_ins.location,
                format!("a region has at most {STAND_INS_MAX} stand-ins"),
                None,
            );
        }
        let mut stand_ins = BTreeSet::new();
        for (name, entry) in table.stand_ins.entries() {
            let Some(text) = &StandInEntry::jurisdiction(entry) else { continue };
            let region = self.region(&entry.with(name.clone()), report);
            let (Some(region), Some(named)) = (region, parsed(text, Jurisdiction::new, report))
            else {
                continue;
            };
            if let Some(own) = &self.described {
                check_abroad((name, entry), &own.jurisdiction, &named, report);
            }
            // A region that is left out stays a stand-in, because it may serve this region's users now.
            let other =
                self.others().find(|(name, other)| **name == region && !other.profile.tiebreaker);
            match other.map(|(_, other)| &other.profile.jurisdiction) {
                _ if self.here.as_ref() == Some(&region) => {
                    report.error(&text.location, "a region cannot stand in for itself", None);
                }
                Some(known) if *known != named => {
                    let message = format!(
                        "`{region}` has the jurisdiction {known}, not {named}, so it does not stand in"
                    );
                    report.warning(&text.location, message, None);
                }
                Some(_) => _ = stand_ins.insert(region),
                None => {}
            }
        }
        stand_ins
    }
}

/// Reads the certificates of `ca`, without any text around them.
fn authorities(
    file: &At<PolicyFile>,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<String> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let read = files.read(file).and_then(|bytes| {
        let text = user_text::decode(&bytes).map_err(|error| error.to_string())?;
        let blocks = text.split(BEGIN).skip(1).filter_map(|rest| rest.split_once(END));
        let pem = blocks.flat_map(|(base64, _)| [BEGIN, base64, END, "\n"]).collect::<String>();
        if text.contains("PRIVATE KEY") {
            Err("it contains a private key".to_owned())
        } else if pem.is_empty()
            || CertificateDer::pem_slice_iter(pem.as_bytes())
                .any(|certificate| certificate.is_err())
        {
            Err("expected PEM blocks `CERTIFICATE`".to_owned())
        } else {
            if let Some(why) =
                super::client_auth::lost_certificate(&text, pem.matches(BEGIN).count())
            {
                report.objection(
                    &file.location,
                    format!("a certificate would be lost: {why}"),
                    None,
                );
            }
            Ok(pem)
        }
    });
    let path = file.value.as_ref();
    read.map_err(|why| {
        report.error(&file.location, format!("`{path}` cannot be used: {why}"), None);
    })
    .ok()
}

/// Reads a region's issuer, and reports an invalid one.
fn region_issuer(text: At<String>, report: &mut Report<'_>) -> Option<String> {
    if text.value.ends_with('/') {
        let message = format!("`{}` is not a valid issuer: it ends in a slash", text.value);
        report.error(&text.location, message, None);
        return None;
    }
    uri::url(&text, report).map(|_| text.value)
}

/// Reads a text with `parse`, and reports its error.
pub(super) fn parsed<T, E: ToString>(
    text: &At<String>,
    parse: fn(&str) -> Result<T, E>,
    report: &mut Report<'_>,
) -> Option<T> {
    parse(&text.value).map_err(|error| report.error(&text.location, error.to_string(), None)).ok()
}
