//! The regions of a world: their files, and the state that survives a crash. They are set up by the
//! same steps as real regions.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64},
    },
};

use exequatur_cli::Files;
use exequatur_cluster::identity::{AnchorChange, Founding, make_ticket, sign_command};
use exequatur_core::{fixed::Fixed, region::RegionNumber};
use exequatur_ledger::{
    LedgerId,
    membership::{Build, Invite, NodeDescription, NodeTicket},
};
use exequatur_membership::{
    Configured, Membership, OpenIdentity, found_alone, initialise_identity, open_identity_with,
};
use exequatur_platform::{
    clock::Clock as _,
    entropy::{Entropy, draw},
    seams::Seams,
};
use exequatur_store::LogId;

use super::{
    WorldError,
    database::Database,
    disk::{Aside, Image, SimulatedDisk},
    keys::Keys,
    lock,
    provider::ISSUER,
    sites::{SITES, Site, may_judge, neighbour},
    time::{AtOnce, Hands, Seeded},
};
use crate::{
    bench::{issuer::AUDIENCE, request::SecretClient},
    services::{Borders, services, stand_in_table},
};

/// The federation's `max_rtt_ms`, which is longer than the longest round trip.
const MAX_RTT_MS: u32 = 350;
/// The port of a node for clients. `PEER_PORT` is the port for other nodes.
pub(crate) const PUBLIC_PORT: u16 = 8_443;
const PEER_PORT: u16 = 8_445;
/// The version of the nodes before their update.
const BEFORE: Build = Build { major: 0, minor: 0, patch: 1 };

/// The regions of a world, and their machines.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    /// The number of regions.
    pub(crate) regions: usize,
    /// The number of regions that found the federation. The others join later.
    pub(crate) founders: usize,
    /// The number of machines of the first region. Every other region has one.
    pub(crate) machines: usize,
    /// `true` if each key store is an HSM, which also has the anchors of its nodes.
    pub(crate) hsms: bool,
    /// `true` if the nodes have been updated since they founded the federation.
    pub(crate) updated: bool,
    /// `true` if each region can serve the users of the one before it. Each has one machine then.
    pub(crate) stand_ins: bool,
    /// `true` if `federation.toml` lists no nodes, so that they register in the database. The first
    /// machine founds the ledger alone then.
    pub(crate) registers: bool,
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
    /// Configuration, identity and anchor: small files that are synced whenever they are written.
    pub(crate) directory: PathBuf,
    pub(crate) keys: Arc<Keys>,
    pub(crate) database: Arc<Database>,
    /// `true` while this machine does not reach the database.
    pub(crate) is_cut_off: Arc<AtomicBool>,
    pub(crate) disk: SimulatedDisk,
    /// The disks with the directories of later epochs.
    later_disks: Mutex<Vec<SimulatedDisk>>,
    pub(crate) clock: Arc<Hands>,
    /// The ticket with which a region that joins later is invited.
    pub(crate) joins_with: OnceLock<NodeTicket>,
    /// The additional duration of each durable write, in milliseconds.
    pub(crate) disk_lag: AtomicU64,
    /// An earlier copy of the disk, and the index of the last log entry at that time.
    pub(crate) backup: Mutex<Option<(Image, u64)>>,
    /// The original contents of the disk, while the machine has other contents.
    pub(crate) aside: Mutex<Option<Aside>>,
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
    pub(crate) const fn new(regions: usize, founders: usize) -> Self {
        Self {
            regions,
            founders,
            machines: 1,
            hsms: false,
            updated: false,
            stand_ins: false,
            registers: false,
            standbys: false,
        }
    }

    /// Returns the index of each machine's region. The first machine of a region has the same index
    /// as the region.
    pub(crate) fn homes(self) -> impl Iterator<Item = usize> {
        (0..self.regions).chain(std::iter::repeat_n(0, self.machines.saturating_sub(1)))
    }
}

impl Region {
    /// Reads the configuration from the region's files, as at a start.
    pub(crate) fn configured(&self) -> Result<Configured, WorldError> {
        let files = Files { config: self.directory.join("region.toml"), federation: None };
        let configured = files.read().and_then(|sources| sources.follow());
        // No world rolls out rules, and following the files would only cost time.
        let configured = configured.map(|configured| Configured { rules: None, ..configured });
        configured.map_err(WorldError::prepared)
    }

    /// Returns the disk with a directory of the node. Each directory that succeeds another one has
    /// its own disk. A file in the directory names the disk, because directories are exchanged.
    pub(crate) fn disk_of(&self, directory: &Path) -> SimulatedDisk {
        if !directory.join("genesis.before").exists() {
            return self.disk.clone();
        }
        let (file, mut disks) = (directory.join("disk"), lock(&self.later_disks));
        let number = fs::read_to_string(&file).ok().and_then(|text| text.parse::<usize>().ok());
        if let Some(disk) = number.and_then(|number| disks.get(number)) {
            return disk.clone();
        }
        let disk = SimulatedDisk::default();
        // Without the file, the node finds an empty disk, which the world reports.
        let _unnamed = fs::write(&file, disks.len().to_string()).is_err();
        disks.push(disk.clone());
        disk
    }

    /// Founds a ledger with this machine's node as its only member, as `init` does.
    pub(crate) async fn found(&self, seed: u64, epoch: u32) -> Result<(), WorldError> {
        let seams = Seams {
            clock: Arc::<Hands>::clone(&self.clock),
            entropy: Arc::new(Seeded::new(seed)),
            blocking: Arc::new(AtOnce),
        };
        let configured = self.configured()?;
        let founding = Box::pin(found_alone(&configured, self.keys.as_ref(), &seams, epoch));
        founding.await.map_err(WorldError::prepared)
    }

    /// Returns all disks of the machine.
    pub(crate) fn disks(&self) -> Vec<SimulatedDisk> {
        [self.disk.clone()].into_iter().chain(lock(&self.later_disks).iter().cloned()).collect()
    }
}

/// Accepts an invitation to the federation, unless the region has already done so.
pub(crate) fn accept(region: &Region, invite: &Invite) -> Result<(), WorldError> {
    let configured = region.configured()?;
    let membership = Membership::of(&configured).map_err(WorldError::prepared)?;
    let open = open_identity_with(&membership, region.keys.as_ref());
    let open = open.map_err(WorldError::prepared)?;
    if open.pin.is_none() {
        open.directory.pin_invite(invite).map_err(WorldError::prepared)?;
        promise(&open)?;
    }
    Ok(())
}

/// Records in the anchor that the node is about to start.
fn promise(open: &OpenIdentity) -> Result<(), WorldError> {
    let pin = open.directory.pin().map_err(WorldError::prepared)?;
    open.anchors.remember(&open.unstarted(pin), AnchorChange::Promise).map_err(WorldError::prepared)
}

/// Creates regions in `directory`, which must outlive them, and founds their federation. Returns
/// their machines, first one of each region.
pub(crate) async fn form(
    directory: &Path,
    seed: u64,
    layout: Layout,
    client: &SecretClient,
    on_stale: OnStale,
) -> Result<Vec<Arc<Region>>, WorldError> {
    let entropy = Seeded::new(seed);
    let regions = machines(directory, seed, layout)?;
    for region in &regions {
        fs::create_dir_all(region.directory.join("anchor"))?;
        let file = region_file(region, client, on_stale, layout);
        fs::write(region.directory.join("region.toml"), file)?;
    }
    write_policy(&regions, &[], layout.founders)?;
    let mut tickets = Vec::new();
    for region in &regions {
        tickets.push(initialise(region, layout.updated, &entropy).await?);
    }
    if let Some(first) = regions.first().filter(|_| layout.registers) {
        Box::pin(first.found(!seed, 0)).await?;
        return Ok(regions.into_iter().map(Arc::new).collect());
    }
    write_policy(&regions, &tickets, layout.founders)?;
    if layout.stand_ins {
        prepare_stand_ins(&regions)?;
    }
    let (mut founders, mut founding) = (Vec::new(), Vec::new());
    for (region, (ticket, _)) in regions.iter().zip(tickets) {
        if region.home < layout.founders {
            founders.push(region);
            founding.push(ticket);
        } else {
            region.joins_with.get_or_init(|| ticket);
        }
    }
    found(&founders, &founding, &entropy).await?;
    Ok(regions.into_iter().map(Arc::new).collect())
}

/// Creates the machines, without any file.
fn machines(directory: &Path, seed: u64, layout: Layout) -> Result<Vec<Region>, WorldError> {
    let number = |place: usize| {
        let number = u16::try_from(place + 1).ok().and_then(RegionNumber::new);
        number.ok_or_else(|| WorldError::Prepared("a region has no number".to_owned()))
    };
    let numbers = (0..layout.regions).map(number).collect::<Result<Vec<_>, _>>()?;
    let mut regions: Vec<Region> = Vec::new();
    for home in layout.homes() {
        let (Some(site), Some(number)) = (SITES.get(home), numbers.get(home)) else { break };
        let mut earlier = regions.iter().filter(|region| region.home == home);
        let host = site.machines.get(earlier.clone().count()).copied().unwrap_or_default();
        let (keys, database) = match earlier.next() {
            Some(first) => (Arc::clone(&first.keys), Arc::clone(&first.database)),
            None => (
                Arc::new(Keys::new(seed, *number, numbers.clone(), layout.hsms)),
                Arc::new(Database::new(layout.standbys || (home == 0 && layout.machines > 1))),
            ),
        };
        regions.push(Region {
            site: *site,
            home,
            host,
            number: *number,
            directory: directory.join(host),
            keys,
            database,
            is_cut_off: Arc::default(),
            disk: SimulatedDisk::default(),
            later_disks: Mutex::default(),
            clock: Arc::default(),
            joins_with: OnceLock::new(),
            disk_lag: AtomicU64::new(0),
            backup: Mutex::default(),
            aside: Mutex::default(),
        });
    }
    Ok(regions)
}

/// Creates the identity of a node and its log. Returns its ticket, and the identity key of its
/// region.
async fn initialise(
    region: &Region,
    updated: bool,
    entropy: &dyn Entropy,
) -> Result<(NodeTicket, String), WorldError> {
    let configured = region.configured()?;
    let membership = Membership::of(&configured).map_err(WorldError::prepared)?;
    let made = initialise_identity(&membership, region.keys.as_ref(), entropy);
    let made = made.await.map_err(WorldError::prepared)?;
    region.database.create(LogId(made.ticket.description.node.bits()));
    let identity = made.region.to_string();
    if !updated {
        return Ok((made.ticket, identity));
    }
    let open = open_identity_with(&membership, region.keys.as_ref());
    let open = open.map_err(WorldError::prepared)?;
    let before = NodeDescription { build: BEFORE, ..made.ticket.description };
    let ticket = make_ticket(open.region.as_ref(), before).await;
    Ok((ticket.map_err(WorldError::prepared)?, identity))
}

/// Founds the federation with these nodes, of which the first one creates the genesis.
async fn found(
    founders: &[&Region],
    tickets: &[NodeTicket],
    entropy: &dyn Entropy,
) -> Result<(), WorldError> {
    let mut genesis = None;
    for region in founders {
        let configured = region.configured()?;
        let membership = Membership::of(&configured).map_err(WorldError::prepared)?;
        let open = open_identity_with(&membership, region.keys.as_ref());
        let open = open.map_err(WorldError::prepared)?;
        let initialises = genesis.is_none();
        if initialises {
            let cluster = Fixed(draw(entropy).map_err(WorldError::prepared)?);
            let (settings, here, now) =
                (membership.federation(), open.description(), region.clock.now());
            let founding = Founding { settings, tickets, here, cluster, epoch: 0, now };
            let (header, command) = founding.command().map_err(WorldError::prepared)?;
            let ledger = LedgerId { cluster, epoch: 0 };
            let signed = sign_command(open.region.as_ref(), ledger, header, command).await;
            genesis = Some(signed.map_err(WorldError::prepared)?.seal());
        }
        let frame = genesis.as_deref().unwrap_or_default();
        open.directory.pin_genesis(frame, initialises).map_err(WorldError::prepared)?;
        promise(&open)?;
    }
    Ok(())
}

/// Writes the same `federation.toml` for every machine, with the nodes that are known so far.
fn write_policy(
    regions: &[Region],
    tickets: &[(NodeTicket, String)],
    founders: usize,
) -> io::Result<()> {
    let mut policy = format!("[federation]\nname = \"world\"\nmax_rtt_ms = {MAX_RTT_MS}\n");
    let first_machines = || regions.iter().enumerate().filter(|(place, r)| r.home == *place);
    for (home, region) in first_machines() {
        let Site { name, jurisdiction, .. } = region.site;
        policy.push_str(&format!(
            "\n[[region]]\nnumber       = {}\nname         = \"{name}\"\njurisdiction = \
             \"{jurisdiction}\"\nissuer       = \"https://{name}.id.example\"\nwitness      = true\n",
            region.number
        ));
        if let Some((_, identity)) = tickets.get(home) {
            let other = first_machines().nth(neighbour(home, first_machines().count()));
            if let Some((_, other)) = other.filter(|(_, other)| other.number != region.number) {
                policy.push_str(&format!("stand_ins    = [\"{}\"]\n", other.site.name));
            }
            policy.push_str(&format!("identity     = \"{identity}\"\nca           = \"ca.pem\"\n"));
        }
        for (machine, (ticket, _)) in regions.iter().zip(tickets).filter(|(r, _)| r.home == home) {
            policy.push_str(&format!(
                "[[region.node]]\nid      = \"{}\"\naddress = \"{}:{PEER_PORT}\"\nvoter   = {}\n",
                ticket.description.node,
                machine.host,
                home < founders
            ));
        }
    }
    let homes: Vec<String> =
        first_machines().map(|(_, region)| format!("{0} = \"{0}\"", region.site.name)).collect();
    policy.push_str(&format!(
        "\n[[upstream]]\nname        = \"global\"\naudience    = [\"{AUDIENCE}\"]\nhome_region = {{ \
         from = \"/region\", map = {{ {} }}, services = \"refuse\" }}\n",
        homes.join(", ")
    ));
    regions.iter().try_for_each(|r| fs::write(r.directory.join("federation.toml"), &policy))
}

/// Gives each region the file of the one before it, whose users it can serve.
fn prepare_stand_ins(regions: &[Region]) -> io::Result<()> {
    for (place, home) in regions.iter().enumerate() {
        let Some(other) = regions.get(neighbour(place, regions.len())) else { continue };
        fs::copy(home.directory.join("region.toml"), other.directory.join("home.toml"))?;
        let (path, name) = (other.directory.join("region.toml"), home.site.name);
        let table = stand_in_table(name, "home.toml");
        let text = fs::read_to_string(&path)?;
        fs::write(path, text + &table)?;
    }
    Ok(())
}

fn region_file(
    region: &Region,
    client: &SecretClient,
    on_stale: OnStale,
    layout: Layout,
) -> String {
    let (Site { name, jurisdiction, .. }, home, count) = (region.site, region.home, layout.regions);
    let all = SITES.iter().take(count).enumerate();
    let others = all.filter(|(place, _)| *place != home && may_judge(*place, home, count));
    let others: Vec<&str> = others.map(|(_, other)| other.name).collect();
    let named = |place: usize| SITES.get(place).map_or(name, |site| site.name);
    let borders = (count > 1).then(|| Borders {
        from: named((home + count - 1) % count),
        to: named(neighbour(home, count)),
    });
    let stand_in = SITES.get(neighbour(home, count)).filter(|_| layout.stand_ins);
    let served_under = stand_in
        .map_or_else(String::new, |other| format!("served_under = [\"{}\"]\n", other.jurisdiction));
    let on_stale = match on_stale {
        OnStale::Local => "local",
        OnStale::Refuse => "refuse",
    };
    // The only machine needs no connections with others.
    let peer = format!("peer       = \"0.0.0.0:{PEER_PORT}\"");
    let (peer, links) = if layout.registers {
        (peer, format!("address   = \"{}:{PEER_PORT}\"", region.host))
    } else if layout.homes().count() > 1 {
        (peer, "tls       = { certificate = \"none\", private_key = \"none\" }".to_owned())
    } else {
        (String::new(), String::new())
    };
    format!(
        r#"[region]
name         = "{name}"
jurisdiction = "{jurisdiction}"
issuer       = "https://{name}.id.example"
{served_under}
[listen]
public     = "127.0.0.1:{PUBLIC_PORT}"
plain_http = true
{peer}

[cluster]
directory = "cluster"
anchor    = "anchor/node"
{links}

[revocation]
on_stale = "{on_stale}"

[status_list]
publish_every = "3s"

[keys]
provider = "software"
software = {{ file = "none", passphrase_file = "none" }}

[store]
url = "sqlite:none"
"#
    ) + &services(ISSUER, client, &others, borders)
}

#[cfg(test)]
mod tests {
    use exequatur_issuance::secrets::{stand_in_digest, stand_in_pairwise};
    use exequatur_keystore::KeyStore as _;

    use super::*;

    #[tokio::test]
    async fn each_region_can_serve_the_users_of_the_one_before_it() {
        let client = SecretClient::generate("gateway").unwrap();
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout { stand_ins: true, ..Layout::new(3, 3) };
        let regions = form(directory.path(), 1, layout, &client, OnStale::Refuse).await.unwrap();
        for (place, region) in regions.iter().enumerate() {
            let home = &regions[(place + 2) % 3];
            let compiled = region.configured().unwrap().compiled;
            let served: Vec<_> = compiled.stand_ins.iter().map(|it| it.region.as_str()).collect();
            assert_eq!(served, [home.site.name]);
            for name in [stand_in_pairwise(home.number), stand_in_digest(home.number)] {
                assert!(region.keys.secret(&format!("{name}1")).unwrap().is_some(), "{name}");
            }
        }
    }
}
