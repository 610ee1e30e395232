//! What a region can lose permanently, and what that does to its machines.

use std::{fs, io, sync::Arc};

use exequatur_consensus::consensus::{LogDisk as _, SnapshotDisk as _};

use super::{World, region::Region};

/// The beginning of the name that `recover` gives to the directory of a former node.
const RETIRED: &str = "cluster.before-";

/// A permanent loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The database. The next one is empty.
    Database,
    /// The same, and the next one is restored from a dump.
    LastCommits,
    /// The key store.
    KeyStore,
    /// The disk of one of three machines. Its rollback guard is elsewhere, and stays.
    OneDisk,
    /// All machines, with their rollback guards.
    AllDisks,
    /// All machines and the database.
    Region,
    /// The same, and the key store.
    RegionAndKeyStore,
}

impl Loss {
    /// Returns the loss of a world. Any seven consecutive seeds have all of them.
    pub(super) const fn of_seed(seed: u64) -> Self {
        match seed % 7 {
            0 => Self::Database,
            1 => Self::LastCommits,
            2 => Self::KeyStore,
            3 => Self::OneDisk,
            4 => Self::AllDisks,
            5 => Self::Region,
            _ => Self::RegionAndKeyStore,
        }
    }

    /// Returns the names by which summaries count the loss and its completed recovery.
    pub(super) const fn names(self) -> [&'static str; 2] {
        match self {
            Self::Database => ["destroyed: database", "recovered: database"],
            Self::LastCommits => ["destroyed: last commits", "recovered: last commits"],
            Self::KeyStore => ["destroyed: key store", "recovered: key store"],
            Self::OneDisk => ["destroyed: one disk", "recovered: one disk"],
            Self::AllDisks => ["destroyed: all disks", "recovered: all disks"],
            Self::Region => ["destroyed: region", "recovered: region"],
            Self::RegionAndKeyStore => {
                ["destroyed: region and key store", "recovered: region and key store"]
            }
        }
    }

    pub(super) const fn takes_database(self) -> bool {
        matches!(self, Self::Database | Self::LastCommits | Self::Region | Self::RegionAndKeyStore)
    }

    pub(super) const fn takes_key_store(self) -> bool {
        matches!(self, Self::KeyStore | Self::RegionAndKeyStore)
    }

    pub(super) const fn takes_all_disks(self) -> bool {
        matches!(self, Self::AllDisks | Self::Region | Self::RegionAndKeyStore)
    }
}

impl World {
    /// Destroys a part of the region of the machine `place`. Nodes that keep their disk go on running.
    pub(super) fn destroy(&mut self, place: usize, loss: Loss) -> io::Result<()> {
        let Some(region) = self.regions.get(place).map(Arc::clone) else { return Ok(()) };
        if loss.takes_database() {
            region.database.destroy();
        }
        if loss.takes_key_store() {
            region.keys.lose();
        }
        let mut wiped = self.machines(region.home);
        wiped.retain(|other| loss.takes_all_disks() || (loss == Loss::OneDisk && *other == place));
        for place in wiped {
            let was_on = self.simulation.is_host_running(self.name(place));
            self.crash(place);
            self.regions.get(place).into_iter().try_for_each(|machine| machine.wipe(loss))?;
            if loss.takes_all_disks() {
                // The machine that replaces it starts no node by itself.
                self.shared.console.hold(place);
            }
            if was_on {
                self.start(place);
            }
        }
        Ok(())
    }
}

impl Region {
    /// Removes all but the region file, which operators keep elsewhere. It is that of the first revision.
    fn wipe(&self, loss: Loss) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            if path.ends_with("region.toml") || (path.ends_with("guard") && loss == Loss::OneDisk) {
                continue;
            }
            if path.is_dir() {
                fs::remove_dir_all(&path)?;
            } else {
                fs::remove_file(&path)?;
            }
        }
        fs::create_dir_all(self.directory.join("guard"))?;
        self.erase_log()
    }

    /// Empties the simulated disk if `recover` has moved a node's directory away since the last call. A real
    /// log is in that directory, and moves with it.
    pub(super) fn follow_retired_directory(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)?.collect::<io::Result<Vec<_>>>()? {
            let name = entry.file_name().to_string_lossy().into_owned();
            let mark = self.directory.join(format!("log-of-{name}"));
            if name.starts_with(RETIRED) && !mark.exists() {
                self.erase_log()?;
                fs::write(mark, "")?;
            }
        }
        Ok(())
    }

    fn erase_log(&self) -> io::Result<()> {
        self.disk.names()?.iter().try_for_each(|name| self.disk.remove(name))?;
        match self.disk.remove_log() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}
