//! Objects to addresses that the federation document shows to be another region's.
//!
//! Flows take the word of the file for where an address is. For these addresses, the node knows better.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use exequatur_core::region::{Jurisdiction, RegionId};

use super::{
    compiled::CompiledConfig, diagnostic::Report, key::At, region_file::RegionFile,
    route::RouteTable,
};
use crate::gateway::HostName;

#[derive(PartialEq, Eq)]
enum Host {
    Address(IpAddr),
    Name(String),
}

/// Where a URL leads.
#[derive(PartialEq, Eq)]
struct Endpoint {
    host: Host,
    port: u16,
}

/// The issuer or the gateway of a region.
struct Publication<'c> {
    endpoint: Endpoint,
    region: &'c RegionId,
    jurisdiction: &'c Jurisdiction,
}

struct Publications<'c> {
    own: &'c RegionId,
    all: Vec<Publication<'c>>,
}

/// Checks each address to which the files send tokens or claims.
pub(super) fn check(root: &RegionFile, compiled: &CompiledConfig, report: &mut Report<'_>) {
    let published = Publications::new(compiled);
    for route in root.client.items().iter().flat_map(|client| client.route.items()) {
        check_route(route, &published, report);
    }
    let mut check_place = |url: &At<String>, expected: &str| {
        let is_expected = |found: &Publication<'_>| found.jurisdiction.as_str() == expected;
        if let Some(found) = published.unexpected(url, is_expected) {
            let message =
                format!("{}, but this entry is for a receiver in {expected}", found.words());
            let hint = "write the receiver's own address, or remove the entry".to_owned();
            report.objection(&url.location, message, Some(hint));
        }
    };
    for (name, url) in root.provider.items().iter().flat_map(|one| one.forward_logouts.entries()) {
        let region = RegionId::new(name).ok();
        if let Some(entry) = region.and_then(|region| compiled.federation.regions.get(&region)) {
            check_place(url, entry.profile.jurisdiction.as_str());
        }
    }
    for border in root.border.items() {
        if let Some((to, place)) = border.to.at().zip(border.jurisdiction.as_str()) {
            check_place(to, place);
        }
    }
    if let Some(address) = root.region.get().and_then(|own| own.gateway.get()?.address.at()) {
        check_place(address, compiled.policy.jurisdiction.as_str());
    }
}

fn check_route(route: &RouteTable, published: &Publications<'_>, report: &mut Report<'_>) {
    let Some(service) = route.service.at() else { return };
    let to = route.border.get().and_then(|border| border.to.as_str());
    let is_across = |found: &Publication<'_>| Some(found.region.as_str()) == to;
    let Some(found) = published.unexpected(service, is_across) else { return };
    let lack = to.map_or_else(
        || "has no `border`, so it would send this region's tokens there".to_owned(),
        |to| format!("has a `border` to {to}"),
    );
    let hint = format!(
        "write the service's own address, or give the route a `border` with to = \"{}\" and open a \
         `[[border]]` to that region",
        found.region
    );
    let message = format!("{}, but the route {lack}", found.words());
    report.objection(&service.location, message, Some(hint));
}

impl<'c> Publications<'c> {
    fn new(compiled: &'c CompiledConfig) -> Self {
        let own = &compiled.policy.region;
        let mut all = Vec::new();
        for (region, entry) in &compiled.federation.regions {
            // The region's own file chooses its gateway, so that vouches for no address.
            let gateway = entry.roles.gateway.as_ref().filter(|_| region != own);
            let urls = gateway.map(|gateway| &gateway.address).into_iter();
            let endpoints =
                urls.chain([&entry.profile.issuer]).filter_map(|url| Endpoint::new(url));
            let jurisdiction = &entry.profile.jurisdiction;
            all.extend(endpoints.map(|endpoint| Publication { endpoint, region, jurisdiction }));
        }
        Self { own, all }
    }

    /// Returns a region that has published the URL's host, unless this region or an expected one has too.
    ///
    /// Another port of a host name is in the same place. An IP address counts only with its port, because
    /// private and loopback addresses are different machines in each region.
    fn unexpected(
        &self,
        url: &str,
        is_expected: impl Fn(&Publication<'_>) -> bool,
    ) -> Option<&Publication<'c>> {
        let asked = Endpoint::new(url)?;
        let mut found: Vec<_> = self.all.iter().filter(|one| one.endpoint == asked).collect();
        if found.is_empty() && matches!(asked.host, Host::Name(_)) {
            found.extend(self.all.iter().filter(|one| one.endpoint.host == asked.host));
        }
        let is_fine = found.iter().any(|one| one.region == self.own || is_expected(one));
        found.first().copied().filter(|_| !is_fine)
    }
}

impl Publication<'_> {
    fn words(&self) -> String {
        format!("{} ({}) has published this address as its own", self.region, self.jurisdiction)
    }
}

impl Endpoint {
    fn new(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        let authority = rest.split(['/', '?', '#']).next()?;
        // A name with a dot at its end is the same name (RFC 1034 section 3.1).
        let host = HostName::parse(authority.replace(".:", ":").trim_end_matches('.'))?;
        let default_port = if scheme.eq_ignore_ascii_case("http") { 80 } else { 443 };
        let port = host.port().unwrap_or(default_port);
        let name = host.name().trim_matches(['[', ']']);
        let address = name.parse::<IpAddr>().ok();
        let host = if name == "localhost" || address == Some(Ipv6Addr::LOCALHOST.into()) {
            Host::Address(Ipv4Addr::LOCALHOST.into())
        } else {
            address
                .map_or_else(|| Host::Name(name.to_owned()), |ip| Host::Address(ip.to_canonical()))
        };
        Some(Self { host, port })
    }
}
