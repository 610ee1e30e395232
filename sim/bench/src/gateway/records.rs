//! The audit records that a user causes in a region of three machines, whose configuration changes.

use exequatur_lab::{
    LabError,
    federation::Setup,
    network::Place,
    recipe::{BalancerSetup, Machine, Serving},
};
use exequatur_platform::net::loopback::free_port;
use rand::seq::SliceRandom as _;

use super::{
    Stage,
    checks::Checks,
    region::{Limits, Region, measured_program},
};
use crate::{apply::add_client, report::Report};

pub(super) async fn measure(stage: &Stage<'_>, report: &mut Report) -> Result<(), LabError> {
    let mut exchanges = stage.exchanges(stage.many())?;
    let setup = Setup { grows: true, ..Setup::default() };
    let program = measured_program(stage)?;
    let mut region = Region::start_with(stage, program, Limits::RAISED, setup).await?;
    region.lab.add_machines().await?;
    let lab = &region.lab;
    let places: Vec<Place> = (0..lab.len()).map(|node| lab.public(node)).collect();
    let setup = BalancerSetup {
        machines: (0..lab.len()).map(|node| Machine::of(lab.node(node))).collect(),
        ..BalancerSetup::new(lab.directory().join("haproxy"), free_port()?)
    };
    // A machine that the balancer leaves out at first would later take over users of the others.
    let probe = stage.exchanges(1)?;
    for place in &places {
        Checks { place: place.clone(), ..region.checks(stage, &probe) }.wait_until_served().await?;
    }
    let mut balancer = setup.start(lab.node(0))?;
    balancer.wait_until(&Serving::Home)?;
    let place = setup.listen.clone();

    let before = region.records().await?;
    Checks { place: place.clone(), ..region.checks(stage, &exchanges) }.pass().await?;
    let after_first = region.records().await?;
    add_client(lab.node(0), &places, "added").await?;
    // In the same order, a balancer that takes turns could send each user to the same machine again.
    exchanges.shuffle(&mut rand::rng());
    Checks { place, ..region.checks(stage, &exchanges) }.pass().await?;
    let users = exchanges.len() as f64;
    report.add_value("first_records_per_user", (after_first - before) / users);
    report.add_value("records_per_user", (region.records().await? - before) / users);
    Ok(())
}
