//! The balancer at the first region's issuer, and drills that call a service through it.

use std::fs;

use exequatur_dev::kit::{Balancer, BalancerOptions, HomeNode};
use exequatur_lab::{
    cluster::{
        TestLab,
        http::{CLIENT, SECRET},
    },
    harness::{
        process::{Process, require},
        service::start_credulous_service,
        site::Site,
    },
};
use exequatur_testkit::wait::retry;

/// What the probe prints once the balancer has switched to `us-east`.
pub(super) const SWITCHED: &str = "the service accepts a token of the failover key of us-east";

/// Starts the balancer of a lab with `Plan::balancer`. It knows these machines until they restart.
pub(super) fn start_balancer(
    lab: &mut TestLab,
    machines: &[usize],
    stand_ins: &[usize],
) -> Balancer {
    let mut nodes = Vec::new();
    for machine in machines {
        let operations = lab.addresses(*machine).operations;
        nodes.push(HomeNode { operations, ..HomeNode::new(&lab.sites[*machine].node.file) });
    }
    let stand_ins: Vec<_> = stand_ins.iter().map(|node| &lab.sites[*node].node.file).collect();
    let usual =
        BalancerOptions::for_region(lab.balancer_address(), &lab.sites[0].node.file, &stand_ins);
    let balancer = require(Balancer::start(BalancerOptions { nodes, ..usual }));
    require(balancer.wait_for_home());
    balancer
}

/// Starts the loss of the region with a probe, as soon as there is room for it. Returns the command.
pub(super) fn start_probe(site: &Site, options: &[&str]) -> Process {
    fs::write(site.path("probe.secret"), SECRET).unwrap();
    let url = format!("http://{}/", start_credulous_service());
    let probe = ["--probe", &url, "--client", CLIENT, "--secret-file", "probe.secret"];
    let start = ["drill", "start", "region-loss", "--for", "25m", "--scope", "orders:read"];
    let words = [&start[..], &probe, options].concat();
    retry("room for the drill", || {
        let said = site.exequatur(&[&words[..], &["--dry-run"]].concat());
        if said.code == Some(0) { Ok(()) } else { Err(said) }
    });
    let log = site.path("probe.log");
    fs::write(&log, "").unwrap();
    let lines = fs::File::options().append(true).open(&log).unwrap();
    Process::spawn(site.command(&words).stdout(lines), &log)
}
