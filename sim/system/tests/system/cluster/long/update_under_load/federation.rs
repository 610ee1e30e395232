//! Sets up the three regions.

use std::{fs, net::SocketAddr};

use exequatur_dev::kit::Authority;
use exequatur_lab::{
    cluster::{Plan, TestLab, balancer, http::Answer},
    harness::{
        files::{REGIONS, loopback_host},
        postgres::database,
        process::require,
        proxy::haproxy,
    },
    recipe::Balancer,
};
use exequatur_testkit::wait::retry;
use tempfile::TempDir;

use super::{
    super::{
        borders::{add_border, add_inbound_border},
        logins::keep,
        updates::configure,
    },
    AP, EU, EU_MACHINES, SPARE, US,
    load::{Endpoint, Endpoints},
};
use crate::cluster::revocation::World;

pub(super) struct Federation {
    pub(super) world: World,
    pub(super) endpoints: Endpoints,
    _balancers: [(Balancer, TempDir); 2],
}

impl Federation {
    pub(super) fn form() -> Self {
        let ca = require(Authority::new("the CA of the listeners"));
        let host = |region: usize| format!("{}.id.example", REGIONS[region].name);
        let [eu_folder, ap_folder] = [EU, AP].map(|region| {
            let folder = tempfile::tempdir().unwrap();
            require(require(ca.issue(&[&host(region), "127.0.0.1"])).write(folder.path(), "tls"));
            fs::write(folder.path().join("ca.pem"), &ca.pem).unwrap();
            folder
        });
        // This is the default. With shorter times, a busy machine loses leaders without any update.
        let plan = Plan { max_rtt_ms: Some(250), ..Plan::PRODUCT };
        let mut world = World::start_after(plan, Some(&database("update_eu")), |lab| {
            let url = database("update_ap");
            lab.sites[AP].exequatur(&["node", "copy-store", "--to", &url]).done();
            lab.sites[AP].set_store(&url);
            configure(lab, EU, eu_folder.path());
            configure(lab, AP, ap_folder.path());
            write_rules(lab);
        });
        let lab = &mut world.lab;
        for machine in &EU_MACHINES[1..] {
            assert_eq!(copy_machine(lab, EU), *machine);
            lab.sites[*machine].init();
            lab.start(*machine);
        }
        lab.running().into_iter().for_each(|machine| lab.pass_gate(machine));

        let start = |folder: TempDir, region: usize, machines: &[usize]| {
            let machines: Vec<_> = machines.iter().copied().map(balancer::machine).collect();
            let balancer = haproxy(folder.path(), &lab.sites[region].node, &machines);
            let address = balancer.address();
            ((balancer, folder), address)
        };
        let (eu_balancer, eu) = start(eu_folder, EU, &EU_MACHINES);
        let (ap_balancer, ap) = start(ap_folder, AP, &[AP, SPARE]);
        let us: SocketAddr = lab.sites[US].node.file.public;
        let endpoints = Endpoints {
            regions: [
                Endpoint::new(eu, Some(&ca.pem), ""),
                Endpoint::new(us, None, ""),
                Endpoint::new(ap, Some(&ca.pem), ""),
            ],
            stand_in: Endpoint::new(eu, Some(&ca.pem), &format!("/for/{}", REGIONS[US].name)),
        };
        Self { world, endpoints, _balancers: [eu_balancer, ap_balancer] }
    }

    /// Returns a global token of a person who is at home in a region.
    pub(super) fn subject(&self, region: usize, person: &str) -> String {
        self.world.sign(&self.world.claims(person, REGIONS[region].name, 60))
    }
}

/// Repeats a request that is no part of the load until the answer is not a temporary one.
#[track_caller]
pub(super) fn final_answer(request: impl Fn() -> Answer) -> Answer {
    retry("a final answer", || {
        let answer = request();
        if [0, 503, 504].contains(&answer.status) { Err(Box::new(answer)) } else { Ok(answer) }
    })
}

/// Adds a machine with the file and the keys of another one, and returns its number. Only its addresses
/// differ.
pub(super) fn copy_machine(lab: &mut TestLab, first: usize) -> usize {
    let machine = lab.add_region_files(first);
    let [from, to] = [first, machine].map(|number| format!("\"{}:", loopback_host(number)));
    let file = require(lab.sites[first].node.read("region.toml"));
    lab.edit(machine, |_| file.replace(&from, &to));
    lab.copy_keys(first, machine);
    machine
}

fn write_rules(lab: &TestLab) {
    add_border(lab, EU, "support-abroad", AP);
    add_inbound_border(lab, AP, EU);
    lab.name_stand_in(US, EU);
    let archives = lab.sites[EU].path("archives");
    fs::create_dir_all(archives.join("shared")).unwrap();
    lab.edit(EU, |text| {
        format!(
            "{text}\n[folders]\narchives = \"{}\"\n\
             [[audit.archive]]\nname = \"shared\"\nto = \"file:shared\"\nevery = \"10s\"\n\
             jurisdiction = \"EU\"\ncontent = \"records\"\n",
            archives.display()
        )
    });
    // Tokens from before the update must outlive the test, also on a slow machine.
    lab.edit(EU, |text| text.replace("ttl = \"300s\"", "ttl = \"1h\""));
    for region in [EU, US, AP] {
        lab.edit(region, |text| text.replacen("[[resource]]\n", "[[resource]]\nttl = \"1h\"\n", 1));
        keep(lab, region);
    }
}
