//! The facts of a request that conditions see.

use std::{fmt, net::IpAddr};

use exequatur_core::time::UnixTime;

use crate::claims::RegionalClaims;

/// The address from which a client connects. It is never logged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CallerAddress(pub(super) IpAddr);

/// The facts that conditions see.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The kind of the token's subject.
    pub principal: Principal<'a>,
    /// The claims that the region releases about the subject, whether the target gets them or not.
    pub claims: &'a RegionalClaims,
    /// The client that requests the token.
    pub client: &'a str,
    /// The target of the token.
    pub target: RequestedTarget<'a>,
    /// The scopes that the token would have, separated by spaces.
    pub scope: &'a str,
    /// The purpose of the border crossing, if there is one.
    pub purpose: Option<&'a str>,
    /// The subject's login.
    pub authentication: LoginFacts<'a>,
    /// The time of the request.
    pub now: UnixTime,
    /// The address from which the client connects; `None` if it is unknown.
    pub network: Option<CallerAddress>,
    /// The age of the revocation view in seconds; `None` if it is unknown.
    pub view_age: Option<u64>,
}

/// The kind of a token's subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Principal<'a> {
    /// A client of the region, by its id. Another client may request the token for it.
    Client(&'a str),
    /// A person.
    Person,
    /// A service that presents a token of its provider.
    Workload,
}

/// The target of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestedTarget<'a> {
    /// The destination of a border: a region, or a server outside the federation.
    Destination(&'a str),
    /// A service of this region.
    Resource(&'a str),
}

/// The known facts about a login.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoginFacts<'a> {
    /// The context class (`acr`).
    pub class: Option<&'a str>,
    /// The age in seconds (`auth_time`).
    pub age: Option<u64>,
    /// The methods (`amr`). Border grants do not contain them.
    pub methods: Option<&'a [String]>,
}

impl CallerAddress {
    /// Creates the address. An IPv4 address that is written as an IPv6 address becomes an IPv4
    /// address again.
    #[must_use]
    pub const fn new(address: IpAddr) -> Self {
        Self(address.to_canonical())
    }
}

impl fmt::Debug for CallerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CallerAddress(redacted)")
    }
}
