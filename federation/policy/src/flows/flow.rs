//! One way by which one kind of data can reach one receiver outside the region.

use std::fmt;

use exequatur_core::{
    region::{Jurisdiction, RegionId},
    time::UnixTime,
};

use super::source::Source;
use crate::{
    claims::Pointer,
    keeping::Keeping,
    residency::{LegalBasis, LegalBasisCode, last_day},
};

/// What the flows, and so the guarantees, do not cover. Every answer about them ends with these sentences.
pub const NOT_COVERED: [&str; 10] = [
    "The provider: it has every claim, and it gets tokens and ids at its introspection endpoint and its user API.",
    "Where clients, gateways and services run, and who has their credentials. A guaranteed claim reaches a further one, or a further address of a route, only with the consent of the role privacy.",
    "The database, the key store, backups and the proxy: they get rows and what is signed wherever they run.",
    "Operators: reports, maps of ids and bundles go to whoever has the role.",
    "Traces, logs, metrics, status lists and the feed of revocations: they have no claims, but ids of requests and networks.",
    "A token or an event that others send to the wrong region: that region can read all of it.",
    "A changed form of the value in a claim that the guarantee does not name, such as the first part of an email address.",
    "What can be inferred from whether, when and for which service a user gets a token, and from the scopes and the names of claims in its audit record.",
    "What services and receivers do with the data afterwards.",
    "Jurisdictions and classes are declared by operators. No node verifies where a machine is.",
];

/// One way by which one kind of data can reach one receiver outside the region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flow {
    /// What leaves.
    pub data: Data,
    /// How it leaves.
    pub path: FlowPath,
    /// Who gets it.
    pub receiver: Receiver,
    /// The entry of the files that permits it.
    pub exit: Exit,
    /// Where that entry is.
    pub place: Place,
    /// The legal basis that the entry names, if it names one.
    pub basis: Option<Basis>,
}

/// A kind of data about the region's users.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Data {
    /// The token of the provider as a whole. It counts as every claim.
    GlobalToken,
    /// A logout token or a security event of the provider. It counts as every claim, because the provider
    /// decides what it contains.
    ProviderNotice,
    /// A value that is made of one claim.
    Claim(Source),
    /// A keyed pseudonym of the user, and of each actor (RFC 8693 section 4.1).
    Pseudonym,
    /// The public parts of audit records. They have digests and names of claims, but no values.
    Records,
    /// Keyed digests of users and sessions, with the times of their revocation or erasure.
    Digests,
    /// The secrets from which pseudonyms and digests are made, and the region's rules.
    Secrets,
}

/// A way out of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FlowPath {
    /// A border grant for another region, also one in a chain of calls.
    BorderGrant,
    /// An identity assertion (ID-JAG) for a server outside the federation.
    IdentityAssertion,
    /// A token that another region introspects, and therefore reads.
    Introspection,
    /// A stand-in, in an outage or a drill. It has the secrets at all times.
    StandIn,
    /// The stand-in of a receiver, which answers at that receiver's address in a failover.
    ReceiverStandIn,
    /// Logouts and security events that the region forwards.
    ForwardedLogout,
    /// An archive or a stream of audit records: the region's own, or that of a receiver.
    AuditCopy,
    /// The ledger, of which every region and tiebreaker has a copy.
    Ledger,
    /// The search in other regions for a report about a person, or for an erasure.
    SubjectRequest,
    /// The gateway of another region, which forwards requests to this region's.
    Gateway,
}

/// A party outside the region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Receiver {
    /// The name of a region, the issuer of a server, or words such as ``archive `cold` ``.
    pub name: String,
    /// The region that gets the data first, if the receiver is its stand-in, archive or stream.
    pub via: Option<RegionId>,
    /// The address to which the files send the data, if they name one.
    pub address: Option<String>,
    /// The declared jurisdiction, or `None` if it is unknown.
    pub jurisdiction: Option<Jurisdiction>,
}

/// An entry of a region's files that lets data out.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exit {
    /// The `[[border]]` with this id.
    Border(String),
    /// An element of `introspect_in`.
    Introspection {
        /// The id of the resource.
        resource: String,
        /// The region that may introspect.
        region: RegionId,
    },
    /// An entry of `region.stand_ins`.
    StandIn(RegionId),
    /// An entry of `region.gateway.forwarded_by`.
    Forwarder(RegionId),
    /// An entry of `forward_logouts`.
    Logouts {
        /// The name of the provider.
        provider: String,
        /// The region that gets them.
        region: RegionId,
    },
    /// The `[[audit.archive]]` with this name.
    Archive(String),
    /// The `[[audit.stream]]` with this name.
    Stream(String),
    /// `[region]`, which makes the region a member of its federation.
    Membership,
}

/// A line of a region's files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// The path of a team's file as the revision has it, or `None` for the region file.
    pub file: Option<String>,
    /// The line, from 1.
    pub line: usize,
}

/// The legal basis of a flow, with its owner and its last day.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Basis {
    /// The code and the note.
    pub legal: LegalBasis,
    /// The role that is responsible. An archive has none.
    pub owner: Option<String>,
    /// The end of the last day in UTC. An archive has none.
    pub expires: Option<UnixTime>,
}

impl Basis {
    /// Returns the last day (UTC) as `YYYY-MM-DD`, if there is one.
    #[must_use]
    pub fn last_day(&self) -> Option<String> {
        self.expires.map(last_day)
    }
}

impl Data {
    /// Returns whether the data can contain the claim at `pointer`, or something that is derived from it.
    #[must_use]
    pub fn has_claim(&self, pointer: &Pointer) -> bool {
        match self {
            Self::GlobalToken | Self::ProviderNotice => true,
            Self::Claim(source) => source.reads(pointer),
            Self::Pseudonym | Self::Records | Self::Digests | Self::Secrets => false,
        }
    }
}

impl FlowPath {
    /// All paths, in the order of the documentation.
    pub const ALL: [Self; 10] = [
        Self::BorderGrant,
        Self::IdentityAssertion,
        Self::Introspection,
        Self::StandIn,
        Self::ReceiverStandIn,
        Self::ForwardedLogout,
        Self::AuditCopy,
        Self::Ledger,
        Self::SubjectRequest,
        Self::Gateway,
    ];

    /// Returns the name in registers, plans and messages.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::BorderGrant => "border grant",
            Self::IdentityAssertion => "identity assertion",
            Self::Introspection => "introspection",
            Self::StandIn => "stand-in",
            Self::ReceiverStandIn => "stand-in of a receiver",
            Self::ForwardedLogout => "forwarded logout",
            Self::AuditCopy => "audit copy",
            Self::Ledger => "ledger",
            Self::SubjectRequest => "subject request",
            Self::Gateway => "gateway",
        }
    }
}

impl Flow {
    /// Returns the flow without its line and its basis. Two revisions have the same flow if this is equal.
    #[must_use]
    pub const fn key(&self) -> (FlowPath, &Receiver, &Data) {
        (self.path, &self.receiver, &self.data)
    }

    /// Returns whether the flow goes to this region directly.
    #[must_use]
    pub fn goes_to(&self, region: &RegionId) -> bool {
        self.receiver.via.is_none() && self.receiver.name == region.as_str()
    }

    /// Returns the flow that follows from this one if `host` has a stand-in, or `None` if this one does not
    /// go to the address of `host`. A balancer passes on no request for which its own region stands in.
    #[must_use]
    pub fn at_stand_in(
        &self,
        host: &RegionId,
        stand_in: &RegionId,
        jurisdiction: Option<Jurisdiction>,
    ) -> Option<Self> {
        use FlowPath::{BorderGrant, ForwardedLogout, Gateway, Introspection};
        let follows = [BorderGrant, Introspection, ForwardedLogout, Gateway].contains(&self.path);
        (follows && self.goes_to(host)).then(|| {
            let via = Some(host.clone());
            let receiver =
                Receiver { name: stand_in.to_string(), via, address: None, jurisdiction };
            Self { path: FlowPath::ReceiverStandIn, receiver, ..self.clone() }
        })
    }

    /// Returns the flows that follow from this one if `host` keeps its records on these terms.
    #[must_use]
    pub fn in_records_of(&self, host: &RegionId, terms: &Keeping) -> Vec<Self> {
        let is_recorded = matches!(
            (self.path, &self.data),
            (FlowPath::BorderGrant, Data::Pseudonym) | (FlowPath::StandIn, Data::GlobalToken)
        );
        if !is_recorded || !self.goes_to(host) {
            return Vec::new();
        }
        let archives = terms.archives.iter().map(|archive| ("archive", archive));
        let streams = terms.streams.iter().map(|stream| ("stream", stream));
        let flows = archives.chain(streams).map(|(kind, recipient)| {
            let receiver = Receiver {
                // The other region has chosen the name.
                name: format!("{kind} `{}`", recipient.name.escape_default()),
                via: Some(host.clone()),
                address: None,
                jurisdiction: Jurisdiction::new(&recipient.jurisdiction).ok(),
            };
            // An archive in a third jurisdiction has a basis of its own. It gets further records only as long
            // as this flow lasts, so the owner and the last day stay.
            let own = recipient.legal_basis.as_deref().and_then(LegalBasisCode::from_name);
            let own = own.map(|code| Basis {
                legal: LegalBasis { code, note: None },
                owner: self.basis.as_ref().and_then(|basis| basis.owner.clone()),
                expires: self.basis.as_ref().and_then(|basis| basis.expires),
            });
            let basis = own.or_else(|| self.basis.clone());
            Self { data: Data::Records, path: FlowPath::AuditCopy, receiver, basis, ..self.clone() }
        });
        flows.collect()
    }
}

impl fmt::Display for Flow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { data, path, receiver, place, .. } = self;
        write!(f, "{data} to {receiver}, by the path `{}` ({place})", path.as_str())
    }
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Claim(source) => return source.fmt(f),
            Self::GlobalToken => "the whole global token",
            Self::ProviderNotice => "whole logout tokens and security events",
            Self::Pseudonym => "a pseudonym",
            Self::Records => "pseudonymous audit records",
            Self::Digests => "keyed digests of revoked and erased users",
            Self::Secrets => "the region's rules and its secrets for pseudonyms",
        })
    }
}

impl fmt::Display for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = self.jurisdiction.as_ref().map_or("unknown jurisdiction", Jurisdiction::as_str);
        write!(f, "{} ({place})", self.name)?;
        self.address.iter().try_for_each(|address| write!(f, " at {address}"))?;
        self.via.iter().try_for_each(|via| write!(f, " through {via}"))
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.iter().try_for_each(|file| write!(f, "{file}, "))?;
        write!(f, "line {}", self.line)
    }
}
