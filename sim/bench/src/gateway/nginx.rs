//! The latency of a request through the exported nginx, beside the same nginx without the check.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use exequatur_dev::kit::Process;
use exequatur_lab::{
    LabError,
    load::Histogram,
    recipe::{GatewayFiles, Issuer, SYSTEM_AUTHORITIES, nginx_including, replaced},
    services::{RESOURCE, SCOPE},
};
use exequatur_platform::net::loopback::free_port;

use super::{
    Stage,
    checks::{ALLOWED, Checks, Expected, alternate},
    region::{Limits, Region},
    with_bearer,
};
use crate::{CONNECTIONS, TARGET, machine::LoadCore, pace::in_turn, report::Report};

/// By default, nginx closes a client's connection after 1,000 requests.
const KEEP_CONNECTIONS: &str = "keepalive_requests 1000000000;";
/// The lines of the recipe that ask the region and obey it, and those that pass every request on.
const WITHOUT_CHECK: [(&str, &str); 2] = [
    ("auth_request     /_exequatur;", "auth_request off;"),
    ("try_files /none $exq_after_2xx;", "try_files /none @exequatur_1;"),
];
/// An answer of the service to a request that names no user.
const SERVED: Expected = Expected { status: "200", header: "served-by" };

/// A running nginx.
struct Nginx {
    _process: Process,
    address: SocketAddr,
}

pub(super) async fn measure(stage: &Stage<'_>, report: &mut Report) -> Result<(), LabError> {
    let requests = stage.mint(stage.many(), |token| with_bearer("/", &token))?;
    let _core = LoadCore::enter()?;
    let region = Region::start(stage, Limits::RAISED).await?;
    let service = Nginx::start_service(&region.lab.directory().join("service"))?;
    let checking = Nginx::start_gateway(&region, "checking", service.address, &[])?;
    let plain = Nginx::start_gateway(&region, "plain", service.address, &WITHOUT_CHECK)?;
    let through = |nginx: &Nginx, expected: Expected| Checks {
        place: nginx.address.into(),
        requests: &requests,
        expected,
        failures: &stage.failures,
    };
    let checked = through(&checking, ALLOWED);
    let unchecked = through(&plain, SERVED);
    unchecked.wait_until_served().await?;
    checked.pass().await?;

    let brief = stage.pace.stretch(1);
    let full = alternate(brief, std::slice::from_ref(&checked)).await?;
    let answers: u64 = full.iter().map(|throughput| throughput.latencies.total()).sum();
    let millis = (brief.window * u32::try_from(brief.rounds)?).as_millis();
    let per_second = u32::try_from(u128::from(answers) * 1_000 / millis)?;
    report.add_value("nginx_full_per_s", per_second.into());

    let window = stage.pace.window;
    let mut with = Histogram::new()?;
    let mut without = Histogram::new()?;
    for round in 0..stage.pace.rounds {
        let both = [(&checked, &mut with), (&unchecked, &mut without)];
        for (checks, latencies) in in_turn(round, both.into_iter()) {
            let half = checks.paced(per_second / 2, CONNECTIONS.into(), |time| time >= window);
            latencies.merge(&half.await?);
        }
    }
    for percent in [50, 99] {
        let [with, without] = [&with, &without].map(|all| all.percentile(percent) as f64);
        report.add_value(&format!("nginx_p{percent}_us"), with);
        report.add_value(&format!("nginx_plain_p{percent}_us"), without);
        report.add_value(&format!("nginx_added_p{percent}_us"), with - without);
    }
    Ok(())
}

impl Nginx {
    /// Starts a service whose answer names the user that the gateway has named.
    fn start_service(directory: &Path) -> Result<Self, LabError> {
        fs::create_dir(directory)?;
        let address = free_port()?;
        let file = directory.join("service.conf");
        let headers =
            "add_header Exequatur-Subject $http_exequatur_subject; add_header Served-By service;";
        fs::write(&file, format!("server {{ listen {address}; {headers} return 200 ok; }}\n"))?;
        Self::start(directory, file, address)
    }

    /// Starts the gateway of the recipe with `exchange=true`, after some replacements in its file.
    fn start_gateway(
        region: &Region,
        name: &str,
        service: SocketAddr,
        changes: &[(&str, &str)],
    ) -> Result<Self, LabError> {
        let lab = &region.lab;
        let files = GatewayFiles {
            directory: lab.directory().join(name),
            region: Issuer { address: lab.public(0).address, host: TARGET.host.to_owned() },
            authority: SYSTEM_AUTHORITIES.to_owned(),
            plain_http: true,
            service,
            credentials: lab.parties.client.authorization().replacen("Basic ", "", 1),
            query: Some(format!("resource={RESOURCE}&scope={SCOPE}&exchange=true")),
        };
        fs::create_dir(&files.directory)?;
        let address = free_port()?;
        let mut own = vec![("listen 0.0.0.0:80;", format!("listen {address};"))];
        own.extend(changes.iter().map(|&(shown, real)| (shown, real.to_owned())));
        let text = replaced(&files.read("nginx", "exequatur.conf")?, &own)?;
        let file = files.write("exequatur.conf", &format!("{KEEP_CONNECTIONS}\n{text}"))?;
        Self::start(&files.directory, file.into(), address)
    }

    fn start(directory: &Path, file: PathBuf, address: SocketAddr) -> Result<Self, LabError> {
        let mut command = nginx_including(directory, &[file])?;
        let mut process = Process::start(&mut command, &directory.join("nginx.log"))?;
        process.wait_until_listening(address)?;
        Ok(Self { _process: process, address })
    }
}
