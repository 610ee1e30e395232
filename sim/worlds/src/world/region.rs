//! The machines of a world: their files, and the state that survives a crash.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64},
    },
    time::Duration,
};

use exequatur_admin_api::MemoryConnector;
use exequatur_cli::Files;
use exequatur_core::region::RegionNumber;
use exequatur_dev::kit::{self, AUDIENCE};
use exequatur_lab::{
    load::request::SecretClient,
    services::{
        Borders, ClientTable, LOGOUT_AUDIENCE, reader_table, service_tables, stand_in_table,
    },
};
use exequatur_membership::LoadedConfig;
use rand::rngs::SmallRng;

use super::{
    WorldError,
    database::Database,
    disk::{Image, OriginalImage, SimulatedDisk},
    guarantees,
    keys::Keys,
    lock,
    operations::Rules,
    provider::{ISSUER, SIGNING_CLIENT, SIGNING_CLIENT_KEYS},
    sites::{SITES, Site, may_judge, neighbour, sites},
    time::ClockOffsets,
};

/// The federation's `max_rtt_ms`, which is longer than the longest round trip.
const MAX_RTT_MS: u32 = 350;
/// The port of a node for clients. `PEER_PORT` is the port for other nodes.
pub(crate) const PUBLIC_PORT: u16 = 8_443;
const PEER_PORT: u16 = 8_445;
/// The default port of `listen.operations`.
pub(crate) const OPERATIONS_PORT: u16 = 9_090;
/// The value of `failover.after`: the least one that is not warned of.
const FAILOVER_AFTER: Duration = Duration::from_secs(10);
/// The time after which regions confirm a loss if `failover` is not set.
const LOST_AFTER: Duration = Duration::from_secs(20);

/// The regions of a world, and their machines.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    /// The number of regions.
    pub(crate) regions: usize,
    /// The number of regions that have joined before the world begins. The others are admitted, and
    /// join in the world.
    pub(crate) joined: usize,
    /// The number of machines of the first region.
    pub(crate) machines: usize,
    /// The same for the second region, which is its stand-in. Every other region has one.
    pub(crate) stand_in_machines: usize,
    /// `true` if a tiebreaker follows the regions.
    pub(crate) has_tiebreaker: bool,
    /// `true` if the regions have the setting `failover`.
    pub(crate) fails_over: bool,
    /// `true` if operators change the regions, whose files then have further clients.
    pub(crate) has_operators: bool,
    /// `true` if each key store is an HSM, which also has the rollback guards of its nodes.
    pub(crate) hsms: bool,
    /// `true` if the nodes have been updated since they formed the federation.
    pub(crate) updated: bool,
    /// `true` if each region can serve the users of the one before it.
    pub(crate) stand_ins: bool,
    /// `true` if the last region stands in for the first one too, which then has a client with assertions.
    pub(crate) has_balancers: bool,
    /// `true` if the regions and their files are those of a world with [guarantees].
    pub(crate) has_guarantees: bool,
    /// `true` if the world begins only when every node issues tokens. A world that only revokes needs
    /// no active keys, and their acknowledgements grow with the square of the regions.
    pub(crate) waits_for_keys: bool,
    /// `true` if the further machines of the first region stay off until one replaces the first.
    pub(crate) spares: bool,
    /// `true` if each database is a server with a standby, also that of a single machine.
    pub(crate) standbys: bool,
}

/// A machine of a region, with the state that survives a crash of its node. The machines of a
/// region share its keys and its database.
pub(crate) struct Region {
    pub(crate) site: Site,
    /// The index of the region.
    pub(crate) home: usize,
    /// The name of the machine.
    pub(crate) host: &'static str,
    pub(crate) number: RegionNumber,
    pub(crate) is_tiebreaker: bool,
    /// Configuration, identity and rollback guard: small files that are synced whenever they are
    /// written.
    pub(crate) directory: PathBuf,
    pub(crate) keys: Arc<Keys>,
    pub(crate) database: Arc<Database>,
    /// `true` while this machine does not reach the database.
    pub(crate) is_cut_off: Arc<AtomicBool>,
    pub(crate) disk: SimulatedDisk,
    /// The disks with the directories of later epochs.
    later_disks: Mutex<Vec<SimulatedDisk>>,
    pub(crate) clock: Arc<ClockOffsets>,
    /// The additional duration of each durable write, in milliseconds.
    pub(crate) disk_lag: AtomicU64,
    /// An earlier copy of the disk, and the index of the last log entry at that time.
    pub(crate) backup: Mutex<Option<(Image, u64)>>,
    /// The original contents of the disk, while the machine has other contents.
    pub(crate) aside: Mutex<Option<OriginalImage>>,
    /// The socket for operators of the node that has started last.
    pub(crate) admin: Mutex<Option<MemoryConnector>>,
}

/// The `on_stale` setting: a region serves its own users while it may lack revocations of other
/// regions, or refuses them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnStale {
    Local,
    Refuse,
}

impl Layout {
    /// Creates a layout with one machine for each region.
    pub(crate) const fn new(regions: usize, joined: usize) -> Self {
        Self {
            regions,
            joined,
            machines: 1,
            stand_in_machines: 1,
            has_tiebreaker: false,
            fails_over: false,
            has_operators: false,
            hsms: false,
            updated: false,
            stand_ins: false,
            has_balancers: false,
            has_guarantees: false,
            waits_for_keys: true,
            spares: false,
            standbys: false,
        }
    }

    /// Returns whether the database of a region is a server, which several machines can use.
    const fn has_server(self, region: usize) -> bool {
        (self.standbys && region < self.regions)
            || (region == 0 && self.machines > 1)
            || (region == 1 && self.stand_in_machines > 1)
    }

    /// Returns the time for which a region must be lost before another one confirms that.
    pub(crate) const fn lost_after(self) -> Duration {
        if self.fails_over { FAILOVER_AFTER } else { LOST_AFTER }
    }

    /// Returns the number of regions, including a tiebreaker.
    pub(crate) const fn all_regions(self) -> usize {
        if self.has_tiebreaker { self.regions + 1 } else { self.regions }
    }

    /// Returns the index of each machine's region. The first machine of a region has the same index
    /// as the region.
    pub(crate) fn homes(self) -> impl Iterator<Item = usize> {
        let further =
            |region, machines: usize| std::iter::repeat_n(region, machines.saturating_sub(1));
        (0..self.all_regions())
            .chain(further(0, self.machines))
            .chain(further(1, self.stand_in_machines))
    }
}

impl Region {
    /// Returns the content of the rollback guard's file, or `None` if the machine has none.
    pub(crate) fn rollback_guard_bytes(&self) -> Option<Vec<u8>> {
        fs::read(self.directory.join("guard/node")).ok()
    }

    /// Reads the configuration from the region's files, as at a start.
    pub(crate) fn configured(&self) -> Result<LoadedConfig, WorldError> {
        let files = Files::new(self.directory.join("region.toml"));
        files.load().map_err(WorldError::prepared)
    }

    /// Returns the disk with a directory of the node. Each directory that succeeds another one has
    /// its own disk. A file in the directory names the disk, because directories are exchanged.
    pub(crate) fn disk_of(&self, directory: &Path) -> SimulatedDisk {
        if !directory.join("genesis.before").exists() {
            return self.disk.clone();
        }
        let file = directory.join("disk");
        let mut disks = lock(&self.later_disks);
        let number = fs::read_to_string(&file).ok().and_then(|text| text.parse::<usize>().ok());
        if let Some(disk) = number.and_then(|number| disks.get(number)) {
            return disk.clone();
        }
        let disk = SimulatedDisk::default();
        // Without the file, the node finds an empty disk, which the world reports.
        let _ = fs::write(&file, disks.len().to_string());
        disks.push(disk.clone());
        disk
    }

    /// Returns the text of the region file with which the machine was set up.
    pub(crate) fn file(&self) -> String {
        fs::read_to_string(self.directory.join("region.toml")).unwrap_or_default()
    }

    /// Cuts the power: the writes of the process that `end` stops are lost, and so are some of those
    /// that were not synced.
    pub(crate) fn lose_power(&self, draws: &mut SmallRng, end: impl FnOnce()) {
        self.disks().iter().for_each(|disk| disk.cut_power_after(0));
        end();
        self.database.end_sessions(&self.is_cut_off);
        self.disks().iter().for_each(|disk| disk.crash(draws));
    }

    /// Returns all disks of the machine.
    fn disks(&self) -> Vec<SimulatedDisk> {
        [self.disk.clone()].into_iter().chain(lock(&self.later_disks).iter().cloned()).collect()
    }
}

/// Creates the machines in `directory`, each with its region file. Returns first one of each region.
pub(crate) fn machines(
    directory: &Path,
    seed: u64,
    layout: Layout,
    client: &SecretClient,
    on_stale: OnStale,
) -> Result<Vec<Arc<Region>>, WorldError> {
    let number = |place: usize| {
        let number = u16::try_from(place + 1).ok().and_then(RegionNumber::new);
        number.ok_or_else(|| WorldError::Prepared("a region has no number".to_owned()))
    };
    let numbers = (0..layout.all_regions()).map(number).collect::<Result<Vec<_>, _>>()?;
    let mut regions = Vec::<Region>::new();
    for home in layout.homes() {
        let site = sites(layout.has_guarantees).get(home);
        let (Some(site), Some(number)) = (site, numbers.get(home)) else { break };
        let mut earlier = regions.iter().filter(|region| region.home == home);
        let host = site.machines.get(earlier.clone().count()).copied().unwrap_or_default();
        let (keys, database) = match earlier.next() {
            Some(first) => (Arc::clone(&first.keys), Arc::clone(&first.database)),
            None => (
                Arc::new(Keys::new(seed, *number, layout.hsms)),
                Arc::new(Database::new(layout.has_server(home))),
            ),
        };
        let mut file = region_file(site, home, host, client, on_stale, layout);
        if home >= layout.regions {
            file = tiebreaker_file(site);
        } else if layout.has_operators {
            file = Rules::default().apply_to(&file, home)?;
        }
        fs::create_dir_all(directory.join(host).join("guard"))?;
        fs::write(directory.join(host).join("region.toml"), file)?;
        regions.push(Region {
            site: *site,
            home,
            host,
            number: *number,
            is_tiebreaker: home >= layout.regions,
            directory: directory.join(host),
            keys,
            database,
            is_cut_off: Arc::default(),
            disk: SimulatedDisk::default(),
            later_disks: Mutex::default(),
            clock: Arc::default(),
            disk_lag: AtomicU64::new(0),
            backup: Mutex::default(),
            aside: Mutex::default(),
            admin: Mutex::default(),
        });
    }
    Ok(regions.into_iter().map(Arc::new).collect())
}

/// Returns the region file of a tiebreaker, whose machine has the name of the region.
fn tiebreaker_file(Site { name, jurisdiction, .. }: &Site) -> String {
    format!(
        r#"[region]
name         = "{name}"
jurisdiction = "{jurisdiction}"
max_rtt_ms   = {MAX_RTT_MS}
tiebreaker   = true

[listen]
peer = "0.0.0.0:{PEER_PORT}"

[cluster]
directory = "cluster"
rollback_guard = "guard/node"
address   = "{name}:{PEER_PORT}"

[keys]
store = "software"
software = {{ file = "none", passphrase_file = "none" }}

[store]
url = "sqlite:none"
"#
    )
}

/// Returns the region file of the machine `host`.
pub(super) fn region_file(
    site: &Site,
    home: usize,
    host: &str,
    client: &SecretClient,
    on_stale: OnStale,
    layout: Layout,
) -> String {
    let Site { name, jurisdiction, .. } = *site;
    let issuer = site.issuer();
    let count = layout.regions;
    let all = SITES.iter().take(count).enumerate();
    let others = all.filter(|(place, _)| *place != home && may_judge(*place, home, count));
    let others: Vec<&str> = others.map(|(_, other)| other.name).collect();
    let named = |place: usize| SITES.get(place).map_or(name, |site| site.name);
    let borders = (count > 1).then(|| Borders {
        from: named((home + count - 1) % count),
        to: named(neighbour(home, count)),
    });
    let is_balanced = layout.has_balancers && home == 0;
    let stand_ins = [neighbour(home, count)].into_iter().chain(is_balanced.then_some(count - 1));
    let of_kit = |site: &Site| kit::Region { name: site.name, jurisdiction: site.jurisdiction };
    let stand_in: String = stand_ins
        .filter_map(|place| SITES.get(place).filter(|_| layout.stand_ins))
        .map(|other| of_kit(site).stand_in_line(of_kit(other)))
        .collect();
    let failover = if layout.fails_over {
        format!("failover     = {{ after = \"{}s\" }}\n", FAILOVER_AFTER.as_secs())
    } else {
        String::new()
    };
    let on_stale = match on_stale {
        OnStale::Local => "local",
        OnStale::Refuse => "refuse",
    };
    // The only machine needs no connections with others.
    let (peer, address) = if layout.homes().count() > 1 {
        let peer = format!("peer       = \"0.0.0.0:{PEER_PORT}\"");
        (peer, format!("address   = \"{host}:{PEER_PORT}\""))
    } else {
        (String::new(), String::new())
    };
    let url = if layout.has_server(home) { "postgres://localhost/none" } else { "sqlite:none" };
    // Logouts require a federation, and a region with borders is in one.
    let logouts = borders.map(|_| format!("logout_audience = [\"{LOGOUT_AUDIENCE}\"]\n"));
    let logouts = logouts.unwrap_or_default();
    let mut file = format!(
        r#"[region]
name         = "{name}"
jurisdiction = "{jurisdiction}"
issuer       = "{issuer}"
max_rtt_ms   = {MAX_RTT_MS}
{stand_in}{failover}
[listen]
public     = "127.0.0.1:{PUBLIC_PORT}"
plain_http = true
{peer}

[cluster]
directory = "cluster"
rollback_guard = "guard/node"
{address}

[revocation]
on_stale = "{on_stale}"

[status_list]
publish_every = "3s"

[keys]
store = "software"
software = {{ file = "none", passphrase_file = "none" }}

[store]
url = "{url}"

[[provider]]
name         = "global"
preset       = "keycloak"
issuer       = "{ISSUER}"
audience     = ["{AUDIENCE}"]
home_region  = {{ from = "/region", values = ["{name}"] }}
lifetime_max = "1h"
{logouts}"#
    );
    if layout.has_guarantees {
        return guarantees::first_file(&file, home, client);
    }
    file += &service_tables(client, &others, borders);
    let before = (home + count - 1) % count;
    if layout.stand_ins {
        file += &stand_in_table(named(before));
    }
    if is_balanced {
        file += &ClientTable::with_keys(SIGNING_CLIENT, &format!("{ISSUER}{SIGNING_CLIENT_KEYS}"))
            .to_string();
    } else if layout.has_balancers && home + 1 == count {
        file += &stand_in_table(named(0));
    }
    // The region before this one has a table already.
    let is_read = |other: &usize| ![home, before].contains(other) && may_judge(home, *other, count);
    file.extend((0..count).filter(is_read).map(|other| reader_table(named(other))));
    file
}
