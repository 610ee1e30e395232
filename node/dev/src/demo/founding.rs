//! The demo's federation, founded by the steps of the operator's guide: `init` and a certificate
//! authority in each region, `cluster bootstrap` in one region, and `cluster join` in the others.

use std::path::Path;

use exequatur_core::time::UnixTime;

use super::{
    DemoError,
    certificate::{Authority, CertificateWithKey},
    configuration::{FEDERATION, Member, NodeMade, federation},
    directory::{DemoDirectory, FilesError},
    files::{FEDERATION_FILE, Layout, Place},
    program::Program,
};

/// A region's directory with its files, and the program that runs with these files.
pub(crate) struct Seat {
    pub(crate) place: Place,
    pub(crate) layout: Layout,
    pub(crate) program: Program,
}

/// Writes a first version of `federation.toml`, before any region has a key.
pub(crate) fn draft(above: &DemoDirectory, layouts: &[&Layout]) -> Result<(), FilesError> {
    let members: Vec<Member> = layouts.iter().map(|layout| member(layout, None)).collect();
    above.write(FEDERATION_FILE, &federation(&members))?;
    Ok(())
}

/// Creates each region's keys and node, and founds the federation.
///
/// # Errors
/// A file cannot be written, or a command fails.
pub(crate) async fn found(
    above: &DemoDirectory,
    seats: &[Seat],
    now: UnixTime,
) -> Result<(), DemoError> {
    let mut members = Vec::new();
    let authorities = above.below("tls")?;
    for Seat { place, layout, program } in seats {
        let made = program.report(&["init"]).await?.object("node")?;
        let (id, identity) = (made.text("id")?.to_owned(), made.text("identity")?.to_owned());
        let node = NodeMade { id, identity };
        let name = layout.site.name;
        let authority = Authority::new(&format!("Exequatur demo nodes of {name}"), now)
            .map_err(FilesError::from)?;
        authorities.write(&format!("{name}-ca.pem"), &authority.pem)?;
        let uri = format!("spiffe://{FEDERATION}/region/{name}/node/{}", node.id);
        let CertificateWithKey { certificate, key } =
            authority.node(&uri, now).map_err(FilesError::from)?;
        place.directory.write("peer.pem", &certificate)?;
        place.directory.write("peer.key", &key)?;
        members.push(member(layout, Some(node)));
    }
    above.rewrite(FEDERATION_FILE, &federation(&members))?;
    let Some((founder, others)) = seats.split_first() else { return Ok(()) };
    for reader in others {
        hand_over_key(above, founder, reader).await?;
    }
    let tickets: Vec<String> =
        seats.iter().map(|seat| text(&seat.layout.directory.join("cluster/node.ticket"))).collect();
    let mut bootstrap = vec!["cluster", "bootstrap"];
    bootstrap.extend(tickets.iter().flat_map(|ticket| ["--ticket", ticket.as_str()]));
    founder.program.run(&bootstrap).await?;
    let genesis = text(&founder.layout.directory.join("cluster/genesis"));
    for seat in others {
        seat.program.run(&["cluster", "join", "--genesis", &genesis]).await?;
    }
    Ok(())
}

/// Gives a region the key with which another region seals data for it, as `introspect_in` requires.
async fn hand_over_key(above: &DemoDirectory, from: &Seat, to: &Seat) -> Result<(), DemoError> {
    let name = to.layout.site.name;
    let [offer, key] =
        ["offer", "key"].map(|kind| text(&above.path().join(format!("{name}.{kind}"))));
    to.program.run(&["keys", "offer", "--out", &offer]).await?;
    from.program.run(&["keys", "share", &offer, "--out", &key]).await?;
    to.program.run(&["keys", "take", &key]).await?;
    Ok(())
}

fn member(layout: &Layout, node: Option<NodeMade>) -> Member {
    Member { site: layout.site, issuer: layout.issuer.clone(), peer: layout.peer, node }
}

fn text(path: &Path) -> String {
    path.display().to_string()
}
