//! The example programs, with the settings that their guides give them.

use std::{collections::BTreeMap, fs};

use exequatur_lab::{LabError, federation::DrillLab, services::RESOURCE};
use exequatur_platform::net::loopback::free_port;

use super::{
    super::{
        HOME,
        front::Front,
        programs::{Launcher, Program},
    },
    verdict::Service,
};

/// Returns the program of each service. None runs yet.
pub(super) fn prepare(
    lab: &DrillLab,
    front: &Front,
) -> Result<BTreeMap<Service, Program>, LabError> {
    let launcher = Launcher::new(lab, front)?;
    let client = &lab.parties.client;
    let program = |service: Service| -> Result<_, LabError> {
        let address = free_port()?;
        let spring = |level: &str| -> Result<_, LabError> {
            let export = ["config", "export", "spring", RESOURCE, "--level", level];
            let settings = launcher.directory.join(format!("{}.properties", service.name()));
            fs::write(&settings, lab.node(HOME).run(&export)?)?;
            let mut command = launcher.spring(service.name(), address)?;
            command.arg(format!("--spring.config.location=file:{}", settings.display()));
            Ok(command)
        };
        let go = |flags: &[&str]| -> Result<_, LabError> {
            let mut command = launcher.go(service.name(), address)?;
            command.args(["-audience", RESOURCE]).args(flags);
            Ok(command)
        };
        let endpoint = format!("{}/introspect", front.issuer);
        let mut command = match service {
            Service::SpringIntrospection => spring("introspection"),
            Service::SpringLibrary => spring("library"),
            Service::GoIntrospection => go(&["-endpoint", &endpoint, "-client-id", client.id()]),
            Service::GoLibrary => go(&["-issuer", &front.issuer]),
        }?;
        command.env("EXEQUATUR_CLIENT_SECRET", client.secret());
        Ok((service, launcher.program(service.name(), address, command)))
    };
    Service::ALL.into_iter().map(program).collect()
}
