//! HAProxy in front of a test's machines.

use exequatur_testkit::wait::retry;

use super::TestLab;
use crate::{
    harness::files::{PUBLIC_PORT, loopback_host},
    recipe::{Balancer, BalancerSetup, Machine, Route},
};

const OPERATIONS_PORT: u16 = 9090;

/// Returns the listeners of a node whose [operations port is fixed](TestLab::fix_operations_port).
pub fn machine(node: usize) -> Machine {
    let host = loopback_host(node);
    Machine { public: (host, PUBLIC_PORT).into(), operations: (host, OPERATIONS_PORT).into() }
}

impl TestLab {
    /// Starts HAProxy for [`Plan::BALANCED`](super::Plan::BALANCED). Its machine is the first node,
    /// whose operations port must be fixed. `stand_ins` are a node of each stand-in.
    pub fn start_balancer(&self, stand_ins: &[usize]) -> Balancer {
        let home = &self.sites[0];
        let setup = BalancerSetup {
            machines: vec![machine(0)],
            routes: stand_ins.iter().map(|node| Route::to(&self.sites[*node].node)).collect(),
            certificates: Some(home.directory().to_owned()),
            ..BalancerSetup::new(self.directory().join("balancer"), self.balancer_address())
        };
        // The node applies the approval of a stand-in a moment later than the others may.
        retry("an export with the stand-ins", || setup.start(&home.node))
    }
}
