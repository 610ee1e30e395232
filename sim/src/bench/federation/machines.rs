//! One region with several machines that share a PostgreSQL database, set up as
//! `node/docs/one-region.md` describes.

use std::{fs, path::Path};

use super::{
    Federation, FederationError, Home, PASSPHRASE, Parties, REGIONS, federation_file, region_file,
    write_private,
};

/// The names of the machines. They are also the names of their directories.
const MACHINES: [&str; 3] = ["eu-central-1", "eu-central-2", "eu-central-3"];

impl Federation {
    /// Writes the files of all machines to `directory`, which must be an existing absolute path.
    /// `database` is the URL of an empty database.
    pub(crate) fn write_machines(
        directory: &Path,
        exequatur: &Path,
        parties: Parties<'_>,
        database: &str,
    ) -> Result<Self, FederationError> {
        let [(region, jurisdiction), ..] = REGIONS;
        let write = |name| {
            let home =
                Home { store: Some(database.to_owned()), ..Home::new(directory.join(name))? };
            fs::create_dir_all(home.directory.join("anchor"))?;
            write_private(&home.directory.join("passphrase"), PASSPHRASE)?;
            let file = region_file(region, jurisdiction, &home, parties);
            fs::write(home.directory.join("region.toml"), file)?;
            let policy = federation_file(std::slice::from_ref(&home), false, |_| None);
            fs::write(home.directory.join("federation.toml"), policy)?;
            Ok(home)
        };
        let nodes = MACHINES.into_iter().map(write).collect::<Result<_, _>>();
        let failed = |cause| FederationError::Files { directory: directory.to_owned(), cause };
        Ok(Self { nodes: nodes.map_err(failed)?, exequatur: exequatur.to_owned(), stand_in: false })
    }

    /// Runs `exequatur init` on a machine. The first one creates the region's keys, and each other
    /// one gets a copy of them.
    pub(crate) fn init_machine(&self, machine: usize) -> Result<(), FederationError> {
        if machine > 0 {
            let [from, to] = [0, machine].map(|node| self.directory(node).join("keys.sealed"));
            let copied = fs::copy(from, &to);
            copied.map_err(|cause| FederationError::Files { directory: to, cause })?;
        }
        self.run(machine, &["init"])
    }

    /// Returns whether all nodes are machines of one region.
    pub(crate) fn is_one_region(&self) -> bool {
        self.nodes.iter().any(|home| home.store.is_some())
    }

    /// Returns the name of a node in reports: that of its region, unless the region has several.
    pub(crate) fn label(&self, node: usize) -> &'static str {
        let machine = MACHINES.get(node).filter(|_| self.is_one_region());
        machine.copied().unwrap_or_else(|| self.name(node))
    }
}
