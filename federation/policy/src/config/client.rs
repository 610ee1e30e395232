//! `[[client]]`: reads the clients.

use exequatur_core::time::Ttl;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    auth_table::AuthTable,
    client_auth,
    diagnostic::Report,
    files::Files,
    gateway,
    key::{At, Key, List, Required},
    node::{CheckRateTable, LimitsTable, RateTable, check_rate, rate},
    provider_ids::{self, IdLists},
    route::{self, RouteTable},
    scalar::{Name, Period},
    schema::Mark,
};
use crate::client::{ActorMode, BoundSubject, Client, ClientId, Grant, REFRESH_FOR_MAX, Rate};

/// The maximum length of a client id in bytes. Every audit record contains a client id.
const ID_BYTES_MAX: usize = 128;
/// The range of `refresh_for`: longer than the lifetime of an access token, and at most a day.
const REFRESH_SECONDS_MIN: u32 = 300;
const REFRESH_SECONDS_MAX: u32 = REFRESH_FOR_MAX.seconds();

#[derive(Deserialize, JsonSchema)]
pub(super) struct ClientTable {
    /// Its `client_id`, unique in the federation.
    #[schemars(transform = Mark::Id)]
    pub(super) id: Required<String>,
    /// The client authentication method: exactly one.
    pub(super) auth: Required<AuthTable>,
    /// Grants that the client may use. With `[]`, it can only introspect tokens.
    pub(super) grants: Required<List<Grant>>,
    /// Resources that it may request tokens for. None by default.
    pub(super) resources: Key<List<String>>,
    /// Scopes of its resources that it may request with "client-credentials". None by default.
    pub(super) scopes: Key<List<String>>,
    /// The client's ids at the global provider. A global token must name one of them as audience or
    /// authorized party. By default its `id`; "*" accepts every token. With several providers,
    /// write a table from the `name` of each `[[provider]]` to the ids there.
    pub(super) provider_ids: Key<IdLists>,
    /// "delegate": tokens name the client in `act`. "subject": tokens name only the user.
    #[schemars(extend("default" = "delegate"))]
    pub(super) acts_as: Key<ActorMode>,
    /// Which key-bound global tokens the client may exchange. "holder": tokens whose key it proves.
    /// "recipient": also tokens that are meant for it, as a gateway receives them. It must then
    /// prove a key of its own, and authenticate with a key.
    #[schemars(extend("default" = "holder"))]
    pub(super) bound_subject: Key<BoundSubject>,
    /// How long the client may use refresh tokens after a token exchange: 5m to 24h. By default it
    /// gets none.
    pub(super) refresh_for: Key<Period>,
    /// The only tenant whose users it can get tokens for.
    pub(super) tenant: Key<Name>,
    /// The rate of the client's requests that cost a signature or a record, on each node. By
    /// default limits.rate.
    pub(super) rate: Key<RateTable>,
    /// The rate of the client's checks of tokens, on each node. By default `limits.check_rate`.
    pub(super) check_rate: Key<CheckRateTable>,
    /// For a gateway: the service behind a host and a path, and what its requests need. `exequatur config
    /// export` writes the gateway's file from these tables. The gateway names a route in its question,
    /// or asks at `/verify/-` for the route of the request's host. The sender chooses the host, so list
    /// several services only if the gateway routes by it.
    pub(super) route: Key<List<RouteTable>>,
    /// For a gateway: the origins of browser applications, such as `https://app.example`. The exported
    /// gateway answers their preflights, and lets them read its refusals. None by default.
    #[schemars(transform = Mark::NotInCopy)]
    pub(super) origins: Key<List<String>>,
    /// For a gateway with a certificate: the IP addresses of proxies in front of the node, such as
    /// its sidecar, that verify the certificate and describe it in `X-Forwarded-Client-Cert`. The
    /// node then compares only `uri_name` or the digest, so everything that can send this header from
    /// such an address can act as the gateway. The header may have one URI and no DNS name, so
    /// `dns_name` is an error. Stand-ins ignore the key.
    #[schemars(transform = Mark::NotInCopy)]
    pub(super) certificate_forwarded_by: Key<List<String>>,
}

/// Reads one `[[client]]` table. `limits` has the rates of clients without their own.
pub(super) fn compile(
    table: &At<ClientTable>,
    limits: &Key<LimitsTable>,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Option<Client> {
    let id = client_id(table, report);
    let auth = table.auth.at().and_then(|auth| client_auth::compile(auth, files, report));
    let routes = route::compile(&table.route, report);
    let origins = gateway::origins(&table.origins, report);
    let forwarders = gateway::forwarders(&table.certificate_forwarded_by, auth.as_ref(), report);
    let id = id?;
    let provider_ids = provider_ids::compile(&table.provider_ids, &id, report);
    let limits = limits.get();
    let rate = rate(&table.rate).or_else(|| rate(&limits?.rate));
    let check_rate = check_rate(&table.check_rate).or_else(|| check_rate(&limits?.check_rate));
    // A rate is missing only if `[limits]` has an error, which is reported there.
    let [rate, check_rate] =
        [rate, check_rate].map(|rate| rate.unwrap_or(Rate { per_second: 1, burst: 1 }));
    Some(Client {
        auth: auth?,
        grants: table.grants.values(),
        resources: table.resources.strings(),
        scopes: table.scopes.strings(),
        // The caller sets these from the borders.
        borders: Vec::new(),
        provider_ids,
        acts_as: table.acts_as.cloned()?,
        bound_subject: table.bound_subject.cloned()?,
        refresh_for: refresh_for(table, report),
        tenant: table.tenant.string(),
        rate,
        check_rate,
        routes,
        origins,
        certificate_forwarded_by: forwarders,
        id: ClientId::new(&id),
    })
}

fn refresh_for(table: &At<ClientTable>, report: &mut Report<'_>) -> Option<Ttl> {
    let refresh_for = table.refresh_for.duration()?;
    if !(REFRESH_SECONDS_MIN..=REFRESH_SECONDS_MAX).contains(&refresh_for.value.seconds()) {
        report.error(&refresh_for.location, "`refresh_for` must be 5m to 24h", None);
    }
    if !table.grants.values().contains(&Grant::TokenExchange) {
        let message =
            "`refresh_for` needs the grant \"token-exchange\", which this client does not have";
        report.error(&refresh_for.location, message, None);
    }
    Some(refresh_for.value)
}

fn client_id(table: &At<ClientTable>, report: &mut Report<'_>) -> Option<String> {
    let id = table.id.text()?;
    // RFC 6749 appendix A.1 allows any visible character, but HTTP Basic uses the colon as
    // separator.
    let plain = |b: u8| b.is_ascii_graphic() && !b"\":\\".contains(&b);
    if id.value.len() > ID_BYTES_MAX || !id.value.bytes().all(plain) {
        let message = format!(
            "`{}` cannot be a client id: use up to {ID_BYTES_MAX} visible ASCII characters \
             without : \" \\",
            id.value
        );
        report.error(&id.location, message, None);
        return None;
    }
    Some(id.value)
}
