//! What runs beside the regions in the tour: three instances of one service, a gateway, and the home region's
//! balancer.

use std::{net::SocketAddr, path::Path, time::Duration};

use exequatur_platform::net::loopback::free_port;

use super::configuration::{
    AUDIENCE, BORDER_CLIENT, GATEWAY, abroad_tables, home_tables, stand_in_tables,
};
use crate::{
    demo::{
        DemoError,
        configuration::{OTHER_REGION, SITES},
        files::{self, AUTHORITY_FILE, Surroundings},
        program::new_client,
    },
    kit::{
        Balancer, BalancerOptions, Gateway, GatewayOptions, GatewayRoute, GlobalIssuer, KitError,
        Node, Service, ServiceOptions, create_directory,
    },
};

/// The time after which the stand-in takes over: the shortest that `plan` accepts without a warning.
pub(super) const FAILOVER_AFTER: Duration = Duration::from_secs(10);
/// The role that the service requires.
pub(super) const ROLE: &str = "reader";
/// The path of the service in the home region.
pub(super) const ORDERS: &str = "/orders/";
/// The path of the service abroad.
pub(super) const REPORTS: &str = "/reports/";
/// The host name of the API.
const HOST: &str = "localhost";

/// The running servers. Dropping the value stops them.
pub(in crate::demo) struct Scene {
    /// The URL of the instance that still has the provider's issuer and keys.
    pub(super) former_service: String,
    /// The URL of the gateway, without a path.
    pub(super) api: String,
    pub(super) balancer: Balancer,
    _gateway: Gateway,
    _services: [Service; 3],
}

impl Scene {
    /// Writes the files of the regions below `shared`, and starts everything but the regions.
    pub(in crate::demo) fn start(
        shared: &Path,
        around: Surroundings<'_>,
        provider: &GlobalIssuer,
    ) -> Result<(Self, Vec<Node>), DemoError> {
        let port = || free_port().map_err(KitError::Listen);
        let [former, orders, reports, api, balanced] =
            [port()?, port()?, port()?, port()?, port()?];
        let scheme = if around.authority.is_some() { "https" } else { "http" };
        let route =
            |path, service, border_to| GatewayRoute { host: HOST, path, service, border_to };
        let routes = [
            route(ORDERS, format!("http://{orders}"), None),
            route(REPORTS, format!("{scheme}://{reports}"), Some(OTHER_REGION)),
        ];
        let (gateway, gateway_hash) = new_client(around.program, GATEWAY)?;
        let nodes = write_regions(shared, around, balanced, &gateway_hash, &routes)?;
        let [home, abroad, stand_in] = nodes.each_ref().map(|node| &node.file);

        let authority_pem = around.authority.map(|authority| authority.pem.clone());
        // The instances differ in no other setting of the verifier than these two.
        let service = |listen, issuer: &str, keys_url, certificate| {
            Service::start(ServiceOptions {
                listen,
                issuer: issuer.to_owned(),
                keys_url,
                audience: AUDIENCE.to_owned(),
                role: Some(ROLE),
                shows_claims: true,
                certificate,
                authority_pem: authority_pem.clone(),
            })
        };
        let services = [
            service(former, provider.issuer(), provider.keys_url(), None)?,
            service(orders, &home.issuer, format!("{}/jwks", home.issuer), None)?,
            service(reports, &abroad.issuer, format!("{}/jwks", abroad.issuer), around.certify()?)?,
        ];
        let balancer = Balancer::start(BalancerOptions {
            certificate: around.certify()?,
            authority_pem: authority_pem.clone(),
            ..BalancerOptions::for_region(balanced, home, &[stand_in])
        })?;
        let gateway = Gateway::start(GatewayOptions {
            listen: api,
            issuer: home.issuer.clone(),
            client_id: gateway.id,
            secret: gateway.secret,
            routes: routes.into(),
            authority_pem,
        })?;
        let scene = Self {
            former_service: format!("http://{former}{ORDERS}"),
            api: format!("http://{HOST}:{}", api.port()),
            balancer,
            _gateway: gateway,
            _services: services,
        };
        Ok((scene, nodes.into()))
    }
}

/// Writes the home region, whose issuer is at the balancer's address, the region abroad, and the stand-in.
fn write_regions(
    shared: &Path,
    around: Surroundings<'_>,
    balanced: SocketAddr,
    gateway_hash: &str,
    routes: &[GatewayRoute; 2],
) -> Result<[Node; 3], DemoError> {
    let (border_client, border_hash) = new_client(around.program, BORDER_CLIENT)?;
    let file = |site, tables| {
        let mut file = files::region_file(site, shared, around)?;
        AUDIENCE.clone_into(&mut file.audience);
        file.tables = tables;
        Ok::<_, KitError>(file)
    };
    let mut home = file(SITES[0], home_tables(gateway_hash, routes))?;
    home.issuer = files::issuer(&home, balanced);
    home.stand_ins = vec![SITES[2]];
    home.failover_after = Some(FAILOVER_AFTER);
    let mut home = files::write(home, shared, around)?;
    // At a border, the home region is a client of the other region, so it needs a secret and must trust
    // that region's certificate.
    create_directory(&home.path("secrets"))?;
    home.write(&format!("secrets/{BORDER_CLIENT}"), &border_client.secret)?;
    if around.authority.is_some() {
        let authority = home.directory.with_file_name(AUTHORITY_FILE);
        home.environment.push(("SSL_CERT_FILE".into(), authority.into()));
    }
    let abroad = files::write(file(SITES[1], abroad_tables(&border_hash))?, shared, around)?;
    let stand_in = files::write(file(SITES[2], stand_in_tables())?, shared, around)?;
    Ok([home, abroad, stand_in])
}
