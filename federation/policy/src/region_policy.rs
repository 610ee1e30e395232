//! The compiled policy of a region: all configuration that decisions use.
//!
//! `config` builds it from the configuration files. It is immutable and replaced as a whole. The
//! audit record of every start and every token contains its digest.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use exequatur_core::{
    issuer::stand_in_address,
    refusal::{self, RefusalId},
    region::{Jurisdiction, RegionId, RegionNumber},
    time::{Ttl, UnixTime},
};
use exequatur_ledger::freshness::{Bounds, OnStale};
use exequatur_verify::jose::Algorithm;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::{
    calls::Call,
    client::{Client, ClientAuth, ClientId, ClientKeys, Grant},
    conditions::Conditions,
    content::Fingerprint,
    details::DetailTypes,
    federation::RegionGateway,
    flows::ClaimSources,
    provider_subjects::ProviderSubjects,
    residency::{BorderRule, ClaimRule, GuardedClaims, InboundBorder},
    subject::SubjectForm,
    trust::Provider,
    url::is_same_resource,
    values::ConfigValues,
};

/// Maximum lifetime of a token of any region.
pub const TOKEN_LIFETIME_MAX: Ttl = Ttl::from_seconds(3_600);
/// The size limit of a token, in bytes, unless its resource has another one. With such a token, a request
/// is well below the limits that servers have for headers.
pub const TOKEN_BYTES_DEFAULT: usize = 2 * 1024;
/// The highest size limit of a token, in bytes. With what the limit does not count, a token stays below
/// the 16 KiB that verifiers read.
pub const TOKEN_BYTES_MAX: usize = 14 * 1024;

/// The compiled policy of a region.
#[derive(Clone, Debug)]
pub struct RegionPolicy {
    /// The region.
    pub region: RegionId,
    /// The region's jurisdiction.
    pub jurisdiction: Jurisdiction,
    /// The regions that may serve the region's users while it is out of service, once they approve it.
    pub stand_ins: BTreeSet<RegionId>,
    /// The addresses to which the region's balancer sends requests while the region is out of
    /// service, by stand-in.
    pub stand_in_addresses: BTreeMap<RegionId, String>,
    /// The address of the region's gateway, and the regions that may forward its users' requests there.
    pub gateway: Option<RegionGateway>,
    /// The addresses of the other regions' gateways, if their files let this region's gateway forward
    /// requests of their users.
    pub gateways: BTreeMap<RegionId, String>,
    /// The stand-in that applies this policy as a copy, or `None` in the region itself.
    pub serving_stand_in: Option<ServingStandIn>,
    /// The time after which other regions evacuate the region by themselves when it is lost, or `None`
    /// if only operators do. In the copy that a stand-in serves, it is the time that it has approved.
    pub failover_after: Option<Ttl>,
    /// The exact `iss` of every token for the region's services, also of those from a stand-in.
    pub issuer: String,
    /// The base URL of the endpoints for clients with certificates (RFC 8705 section 5), or `None`
    /// if no listener requests certificates.
    pub certificate_base: Option<String>,
    /// The issuers of all regions of the federation, including this one. Other regions that are
    /// tiebreakers are left out, so that no token is accepted from them and no user is sent to them.
    pub region_issuers: BTreeMap<RegionId, String>,
    /// The jurisdictions of all regions, including tiebreakers.
    pub region_jurisdictions: BTreeMap<RegionId, Jurisdiction>,
    /// This region's number in the ledger.
    pub region_number: RegionNumber,
    /// The numbers of all regions that have one, including this one.
    pub region_numbers: BTreeMap<RegionId, RegionNumber>,
    /// The global issuers, by exact `iss`.
    pub providers: BTreeMap<String, Provider>,
    /// The claim rules, in the order of the file.
    pub rules: Vec<ClaimRule>,
    /// The sources of each claim that these rules release, by its regional name.
    pub claim_sources: Arc<BTreeMap<String, ClaimSources>>,
    /// By name of a provider: a digest of the sources of all else in a token that follows from claims. That is
    /// the scope, `acr`, `azp`, the name of a service, and what conditions remove or shorten.
    pub field_sources: Arc<BTreeMap<String, Fingerprint>>,
    /// The conditions under which tokens are restricted or refused.
    pub conditions: Arc<Conditions>,
    /// The borders, by id.
    pub borders: BTreeMap<String, BorderRule>,
    /// The claims whose values must not cross these borders under any name.
    pub guarded: Arc<GuardedClaims>,
    /// The inbound borders, by region. Users of regions without a rule are refused.
    pub inbound_borders: BTreeMap<RegionId, InboundBorder>,
    /// The services that accept this region's tokens, by id.
    pub resources: BTreeMap<String, Resource>,
    /// The registered clients.
    pub clients: BTreeMap<ClientId, Client>,
    /// The numbers of the registered clients, by which sealed data names them.
    pub client_numbers: BTreeSet<u32>,
    /// The lifetime of access tokens for resources without their own.
    pub access_token_ttl: Ttl,
    /// The limits for the age of the revocation view, for resources without their own.
    pub freshness: Bounds,
    /// The SHA-256 digest of the configuration of users, clients and services in the region's own
    /// files. A stand-in compares its copy with the digest that the region has announced.
    pub own_digest: [u8; 32],
    /// The SHA-256 digest of the claim rules, the conditions and the claims of resources. It
    /// identifies a version of what can be [rolled out](crate::rollout) to a share of the subjects.
    pub rules_digest: [u8; 32],
    /// The SHA-256 digest of the region's configuration without machine settings, and of
    /// the federation document. It identifies the policy in audit records.
    pub digest: [u8; 32],
    /// The SHA-256 digest of the federation document with which the policy was compiled.
    pub federation_digest: [u8; 32],
    /// The values from which the policy and the node's settings were compiled.
    pub values: Arc<ConfigValues>,
}

/// A region that applies the policy of another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServingStandIn {
    /// Its name.
    pub region: RegionId,
    /// Its number in the ledger.
    pub number: RegionNumber,
    /// The URL below which it answers for the other region.
    pub address: String,
    /// The end of its last day, if the approved terms have one.
    pub until: Option<UnixTime>,
}

/// The maximum number of other regions that may introspect a token. Each of them makes the token
/// longer.
pub const FOREIGN_READERS_MAX: usize = 4;

/// The form of access tokens, which determines how many claims the holder can read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TokenForm {
    /// A signed JWT (RFC 9068) with all claims, which its holder can read.
    #[default]
    Jwt,
    /// An opaque random string. Introspection (RFC 7662) returns the claims.
    Opaque,
    /// A signed JWT without the user's claims, which introspection returns.
    Wrapped,
}

impl TokenForm {
    /// Returns the name in configuration files and records.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Jwt => "jwt",
            Self::Opaque => "opaque",
            Self::Wrapped => "wrapped",
        }
    }
}

/// A service that accepts this region's tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// The identifier: `resource` of a request and `aud` of a token.
    pub id: String,
    /// The short name for the request parameter `audience`.
    pub audience: Option<String>,
    /// The form of the tokens.
    pub form: TokenForm,
    /// `typ` of the tokens' header.
    pub typ: &'static str,
    /// The signature algorithm of the tokens, if it is not the region's default.
    pub algorithm: Option<Algorithm>,
    /// The supported scopes.
    pub scopes: Vec<String>,
    /// The supported authorization details.
    pub details: DetailTypes,
    /// The claims that the tokens may contain, by their names in this region.
    pub claims: Vec<String>,
    /// The clients that may introspect the tokens.
    pub introspect_as: Vec<ClientId>,
    /// The clients that represent the service. They may exchange its tokens for tokens of the
    /// services that it calls.
    pub exchange_as: Vec<ClientId>,
    /// The calls that the service may make for the users of its tokens.
    pub calls: Vec<Call>,
    /// Other regions that may introspect the tokens. Each has a number.
    pub introspect_in: Vec<RegionId>,
    /// The sector. The pseudonyms of a user differ between sectors.
    pub sector: String,
    /// The form of names in the tokens.
    pub subject: SubjectForm,
    /// The users whose ids at the provider the tokens contain, or `None` if they contain none.
    pub provider_subjects: Option<ProviderSubjects>,
    /// True if a service account of that provider has its own id as `sub` too, and not a name with the
    /// prefix `client:`.
    pub keeps_service_subject: bool,
    /// True if the tokens name the application that got the global token (`azp`).
    pub azp: bool,
    /// The size limit of the tokens in bytes, if the file sets one: see [`Self::token_limit`].
    pub token_bytes_max: Option<usize>,
    /// The tenant whose users get tokens, or `None` for all users.
    pub tenant: Option<String>,
    /// The lifetime of the tokens.
    pub ttl: Option<Ttl>,
    /// The weakest accepted authentication context class.
    pub acr: Option<String>,
    /// The maximum age of the user's authentication (`auth_time`).
    pub auth_age_max: Option<Ttl>,
    /// True if the tokens must be sender-constrained.
    pub require_sender_constraint: bool,
    /// The limits for the age of the revocation view: the region's limits or stricter ones.
    pub freshness: Bounds,
}

impl Resource {
    /// Returns the size limit of the tokens, in bytes. The claims of an opaque token are in no header, so
    /// they have the highest one by default.
    #[must_use]
    pub fn token_limit(&self) -> usize {
        self.token_bytes_max.unwrap_or(match self.form {
            TokenForm::Jwt | TokenForm::Wrapped => TOKEN_BYTES_DEFAULT,
            TokenForm::Opaque => TOKEN_BYTES_MAX,
        })
    }

    /// Checks whether a token for this resource may be issued, depending on whether it is bound to
    /// a key.
    ///
    /// # Errors
    /// The resource accepts only sender-constrained tokens, and the token is not bound to a key.
    pub const fn permit_bearer(&self, is_bound: bool) -> Result<(), RefusalId> {
        if self.require_sender_constraint && !is_bound {
            return Err(refusal::SENDER_CONSTRAINT_REQUIRED);
        }
        Ok(())
    }
}

impl RegionPolicy {
    /// Returns this policy as `other` applies it while this region is out of service: with the same
    /// issuer, users, clients, services and rules, but at an address of the other region. There are no
    /// borders or inbound borders, other regions cannot introspect the tokens, a stale view is not
    /// accepted, and clients get no refresh tokens.
    #[must_use]
    pub fn served_by(mut self, other: &Self) -> Self {
        self.serving_stand_in = Some(ServingStandIn {
            region: other.region.clone(),
            number: other.region_number,
            address: stand_in_address(&other.issuer, &self.region),
            until: None,
        });
        // A balancer cannot pass on a TLS handshake, so these clients connect to the stand-in itself.
        let base = other.certificate_base.as_ref();
        self.certificate_base = base.map(|base| stand_in_address(base, &self.region));
        self.stand_in_addresses.clear();
        // Borders are approved between the home region and a third one, and not with the stand-in.
        self.inbound_borders.clear();
        self.borders.clear();
        // This region may be in service again, and only other regions know it.
        self.freshness.on_stale = OnStale::Refuse;
        for client in self.clients.values_mut() {
            client.borders.clear();
            client.refresh_for = None;
        }
        for resource in self.resources.values_mut() {
            resource.introspect_in.clear();
            resource.freshness.on_stale = OnStale::Refuse;
        }
        self
    }

    /// Returns the URL below which the endpoints of this policy answer: the issuer, or the address
    /// of the stand-in that applies it.
    #[must_use]
    pub fn address(&self) -> &str {
        self.serving_stand_in.as_ref().map_or(&self.issuer, |stand_in| &stand_in.address)
    }

    /// Returns the region that applies this policy: its owner, or a stand-in.
    #[must_use]
    pub fn serving_region(&self) -> RegionNumber {
        self.serving_stand_in.as_ref().map_or(self.region_number, |stand_in| stand_in.number)
    }

    /// Returns the region that owns this policy, if another region applies it.
    #[must_use]
    pub fn home_elsewhere(&self) -> Option<&RegionId> {
        self.serving_stand_in.as_ref().map(|_| &self.region)
    }

    /// Returns the resource for a value of `audience` or `resource`.
    #[must_use]
    pub fn resource(&self, name: &str) -> Option<&Resource> {
        let by_audience = || self.resources.values().find(|r| r.audience.as_deref() == Some(name));
        self.resources.get(name).or_else(by_audience).or_else(|| self.resource_by_id(name))
    }

    /// Returns the resource for a value of `resource`, in any notation of its identifier.
    #[must_use]
    pub fn resource_by_id(&self, id: &str) -> Option<&Resource> {
        let by_notation = || self.resources.values().find(|r| is_same_resource(&r.id, id));
        self.resources.get(id).or_else(by_notation)
    }

    /// Returns the regions that can have or receive users, with their numbers: all but tiebreakers.
    pub fn issuing_regions(&self) -> impl Iterator<Item = (&RegionId, RegionNumber)> {
        let all = self.region_numbers.iter().map(|(region, number)| (region, *number));
        all.filter(|(region, _)| self.region_issuers.contains_key(*region))
    }

    /// Returns the inbound border for the region with this number.
    #[must_use]
    pub fn inbound_border_from(&self, region: RegionNumber) -> Option<&InboundBorder> {
        let (id, _) = self.region_numbers.iter().find(|(_, number)| **number == region)?;
        self.inbound_borders.get(id)
    }

    /// Returns the issuer that the subjects of tokens with this `iss` belong to. It differs only for
    /// an alias.
    #[must_use]
    pub fn issuer_of_subjects<'a>(&'a self, iss: &'a str) -> &'a str {
        self.providers.get(iss).map_or(iss, |provider| &provider.issuer)
    }

    /// Returns the longest lifetime of a token or a stored login that the region issues.
    #[must_use]
    pub fn issued_lifetime(&self) -> Ttl {
        self.clients
            .values()
            .filter_map(|client| client.refresh_for)
            .fold(TOKEN_LIFETIME_MAX, Ttl::max)
    }

    /// Returns the provider whose introspection endpoint checks opaque tokens, if there is one.
    #[must_use]
    pub fn introspected_provider(&self) -> Option<&Provider> {
        self.providers.values().find(|provider| provider.introspected)
    }

    /// Returns the URL of the keys of a client or its attester, if they are published.
    #[must_use]
    pub fn published_keys(&self, client: &ClientId) -> Option<&str> {
        match &self.clients.get(client)?.auth {
            ClientAuth::Attested { attester: ClientKeys::Published(address), .. }
            | ClientAuth::PrivateKeyJwt { keys: ClientKeys::Published(address), .. } => {
                Some(address)
            }
            ClientAuth::Attested { .. }
            | ClientAuth::PrivateKeyJwt { .. }
            | ClientAuth::Certificate(_)
            | ClientAuth::Secret { .. }
            | ClientAuth::Workload(_) => None,
        }
    }

    /// Returns whether any client authenticates with a provider's token.
    #[must_use]
    pub fn authenticates_workloads(&self) -> bool {
        self.clients.values().any(|client| client.workload().is_some())
    }

    /// Returns whether identity assertions of any provider are accepted.
    #[must_use]
    pub fn takes_identity_assertions(&self) -> bool {
        self.providers.values().any(|provider| provider.identity_assertions)
    }

    /// Returns whether any client may use the grant.
    #[must_use]
    pub fn grants(&self, grant: Grant) -> bool {
        self.clients.values().any(|client| client.grants.contains(&grant))
    }

    /// Returns the shortest age at which the view is stale for any request. The probe interval is
    /// derived from this age.
    #[must_use]
    pub fn staleness_min(&self) -> Ttl {
        let resources = self.resources.values().map(|resource| resource.freshness.max_staleness);
        resources.fold(self.freshness.max_staleness, Ttl::min)
    }

    /// Returns the URL of the token endpoint for clients with certificates.
    #[must_use]
    pub fn certificate_token_endpoint(&self) -> Option<String> {
        self.certificate_base.as_ref().map(|base| format!("{base}/token"))
    }

    /// Returns the URL of the token endpoint in the metadata.
    #[must_use]
    pub fn token_endpoint(&self) -> String {
        format!("{}/token", self.issuer)
    }
}
