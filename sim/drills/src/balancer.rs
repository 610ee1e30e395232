//! The balancer of the region that has a stand-in, in the drills whose clients use plain HTTP.

use exequatur_lab::{
    LabError,
    federation::{DrillLab, STAND_IN},
    network::Place,
    recipe::{Balancer, BalancerSetup, Machine, Route, Serving},
};
use exequatur_platform::net::loopback::free_port;

/// Starts HAProxy in the region's network, and waits until it has found the region's node. Returns it
/// with the place at which clients reach it.
pub(super) fn start(lab: &DrillLab) -> Result<(Balancer, Place), LabError> {
    let (home, stand_in) = STAND_IN;
    let listen = Place { address: free_port()?, ..lab.public(home) };
    let across = lab.network()?.lead_across(STAND_IN, &listen.namespace, lab.public(stand_in))?;
    let setup = BalancerSetup {
        machines: vec![Machine::of(lab.node(home))],
        routes: vec![Route { address: across, ..Route::to(lab.node(stand_in)) }],
        ..BalancerSetup::new(lab.directory().join("haproxy"), listen.clone())
    };
    let mut balancer = setup.start(lab.node(home))?;
    balancer.wait_until(&Serving::Home)?;
    Ok((balancer, listen))
}
