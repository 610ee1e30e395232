//! One run of the demo: writes the files, starts the regions, prints the story, and stops
//! everything in order.

use std::io::{self, Write};

use exequatur_platform::seams::Seams;
use serde_json::Value;

use super::{
    DemoError, DemoOptions, Story, Streams,
    certificate::Authority,
    chain::Chain,
    commands::Commands,
    configuration::{BILLING_API, GATEWAY, INTROSPECTOR, ORDERS_API, SITES, SecretHashes, Site},
    custody::Custody,
    directory::{DemoDirectory, FilesError},
    federation::{Agreed, Failover, LogoutEntry, Regions},
    files::{self, FileValues, Layout, Place},
    founding::{self, Seat},
    http::{Credentials, HttpClient},
    journey::{Clients, Journey, Traveller},
    page::Page,
    program::{Program, ProgramError},
    propagation::Abroad,
    report::report,
    signals::Signals,
    softhsm, story,
};

/// One run of the demo, after the start of the global issuer.
pub(super) struct Stage<'a> {
    pub(super) options: &'a DemoOptions,
    pub(super) seams: &'a Seams,
    pub(super) issuer: String,
    pub(super) mint_url: String,
}

/// The regions' files and programs, and the clients' credentials.
struct Prepared {
    seats: Vec<Seat>,
    clients: Clients,
    http: HttpClient,
}

/// The results of the selected story.
enum Tale {
    Chain(Chain),
    Keys(Custody),
    Token(Box<StoryResult>),
}

/// The results of the story `token`: the journey of one token, and the federation.
pub(super) struct StoryResult {
    pub(super) journey: Journey,
    pub(super) agreed: Agreed,
    pub(super) entry: LogoutEntry,
    pub(super) failover: Failover,
}

impl Stage<'_> {
    /// Runs the demo to its end; see [`run`](super::run).
    pub(super) async fn run(
        &self,
        streams: Streams<'_>,
        signals: &mut Signals,
    ) -> Result<(), DemoError> {
        let mut directory =
            DemoDirectory::prepare(self.options.dir.as_deref(), self.seams.entropy.as_ref())?;
        let Streams { out, progress } = streams;
        let mut progress = Page::new(progress, false);
        let prepared = tokio::select! {
            () = signals.any() => return Err(DemoError::Interrupted),
            prepared = Box::pin(self.prepare(&directory, &mut progress)) => prepared?,
        };
        let mut regions = Regions::start(&prepared.seats)?;
        let travelled = tokio::select! {
            () = signals.any() => Err(DemoError::Interrupted),
            tale = Box::pin(self.travel(&prepared, &mut regions, &mut progress)) => tale,
        };
        let printed = travelled.and_then(|tale| match (self.options.output_json, &tale) {
            (true, Tale::Token(results)) => {
                directory.keep();
                let layouts = prepared.seats.iter().map(|seat| &seat.layout);
                write(&report(results, layouts), out)
            }
            (true, Tale::Chain(chain)) => write(&chain.report(), out),
            (true, Tale::Keys(custody)) => write(&custody.report(), out),
            (false, Tale::Token(results)) => self.story(results, &prepared, &directory, out),
            (false, Tale::Chain(chain)) => self.print(out, |page| chain.print(page)),
            (false, Tale::Keys(custody)) => self.print(out, |page| custody.print(page)),
        });
        let result = match printed {
            Ok(()) if !self.options.once => stay_up(&mut regions, signals).await,
            ended => ended,
        };
        // On every path, stop the regions and wait for their end. The first error is the cause.
        let stopped = regions.stop().await;
        result.and(stopped.map_err(DemoError::from))?;
        if !self.options.once {
            // Ignore errors, because the terminal may have been closed.
            let _unwritten = story::ended(&mut progress, &directory).is_err();
        }
        Ok(())
    }

    /// Writes the files, creates the regions' keys and databases, and founds the federation.
    async fn prepare(
        &self,
        above: &DemoDirectory,
        page: &mut Page<'_>,
    ) -> Result<Prepared, DemoError> {
        story::opening(page)?;
        story::up(page, "global issuer", &self.issuer, None)?;
        let now = self.seams.clock.now();
        let program = Program::current()?;
        let (gateway, gateway_hash) = new_client(&program, GATEWAY).await?;
        let (introspector, hash) = new_client(&program, INTROSPECTOR).await?;
        let secret_hashes = SecretHashes { gateway: &gateway_hash, introspector: &hash };
        let orders = files::new_key_client(above, ORDERS_API)?;
        let billing = files::new_key_client(above, BILLING_API)?;
        let plain_http = self.options.plain_http;
        let values = FileValues { upstream: &self.issuer, plain_http, secret_hashes };
        let authority = match plain_http {
            true => None,
            false => {
                let made = Authority::new("Exequatur demo authority", now);
                Some(made.map_err(FilesError::from)?)
            }
        };
        if let Some(authority) = &authority {
            above.write(files::AUTHORITY_FILE, &authority.pem)?;
        }
        let mut seats = Vec::new();
        for site in SITES {
            let place = self.place(site, above).await?;
            let layout = files::write(above, &place, &values, authority.as_ref(), self.seams)?;
            let program =
                Program::current()?.with_files(layout.config.clone(), layout.federation.clone());
            let program = match &place.slot {
                Some(slot) => program.with_environment(softhsm::ENVIRONMENT, &slot.environment),
                None => program,
            };
            seats.push(Seat { place, layout, program });
        }
        for credentials in [&gateway, &introspector] {
            files::write_credentials(above, credentials)?;
        }
        let layouts: Vec<&Layout> = seats.iter().map(|seat| &seat.layout).collect();
        founding::draft(above, &layouts)?;
        story::up(page, "files", &above.path().display().to_string(), None)?;
        let started = self.seams.clock.monotonic();
        founding::found(above, &seats, now).await?;
        let took = self.seams.clock.monotonic().saturating_sub(started);
        let founded = match self.options.hsm {
            true => "founded by three regions with keys in SoftHSM",
            false => "founded by three regions with keys in files",
        };
        story::up(page, "federation", founded, Some(took))?;
        let http = HttpClient::new(authority.map(|authority| authority.pem).as_deref())?;
        Ok(Prepared { seats, clients: Clients { gateway, introspector, orders, billing }, http })
    }

    /// Creates a region's directory, and its slot if keys are in SoftHSM.
    async fn place(&self, site: Site, above: &DemoDirectory) -> Result<Place, DemoError> {
        let directory = above.below(site.name)?;
        let slot = match self.options.hsm {
            true => {
                let entropy = self.seams.entropy.as_ref();
                Some(softhsm::make_slot(site.name, &directory, entropy).await?)
            }
            false => None,
        };
        Ok(Place { site, directory, slot })
    }

    async fn travel(
        &self,
        prepared: &Prepared,
        regions: &mut Regions<'_>,
        page: &mut Page<'_>,
    ) -> Result<Tale, DemoError> {
        let Prepared { seats, clients, http } = prepared;
        let started = self.seams.clock.monotonic();
        let agreed = regions.wait_until_agreed(http, self.seams).await?;
        let took = self.seams.clock.monotonic().saturating_sub(started);
        for Seat { layout, .. } in seats {
            story::up(page, layout.site.name, &format!("ready at {}", layout.issuer), None)?;
        }
        let said = format!("{} leads, {} nodes vote", agreed.leader, agreed.voters);
        story::up(page, "leader", &said, Some(took))?;
        let home = seats.first().ok_or(DemoError::NoRegion)?;
        let abroad: Vec<Abroad> =
            seats.iter().skip(1).map(|seat| Abroad::new(&seat.layout)).collect();
        let traveller = Traveller {
            http,
            program: &home.program,
            layout: &home.layout,
            mint_url: &self.mint_url,
            clients,
            abroad: &abroad,
            seams: self.seams,
        };
        match self.options.story {
            Story::Chain => return Ok(Tale::Chain(traveller.call().await?)),
            Story::Keys => return Ok(Tale::Keys(traveller.keep_keys().await?)),
            Story::Token => {}
        }
        let journey = traveller.travel().await?;
        let entry = regions.last_logout(self.seams.clock.as_ref()).await?;
        let failover = regions.lose_leader(&agreed.leader, http, self.seams).await?;
        Ok(Tale::Token(Box::new(StoryResult { journey, agreed, entry, failover })))
    }

    /// Prints a story that has no commands to type.
    fn print(
        &self,
        out: &mut dyn Write,
        describe: impl FnOnce(&mut Page<'_>) -> io::Result<()>,
    ) -> Result<(), DemoError> {
        let mut page = Page::new(out, self.options.colour);
        describe(&mut page)?;
        if !self.options.once {
            page.heading(story::RUNNING)?;
        }
        Ok(page.flush()?)
    }

    fn story(
        &self,
        results: &StoryResult,
        prepared: &Prepared,
        directory: &DemoDirectory,
        out: &mut dyn Write,
    ) -> Result<(), DemoError> {
        let home = prepared.seats.first().ok_or(DemoError::NoRegion)?;
        let journey = &results.journey;
        let commands = Commands {
            directory: directory.path(),
            layout: &home.layout,
            endpoints: &journey.endpoints,
            mint_url: &self.mint_url,
            executable: home.program.executable(),
            error_id: &journey.refused.error_id,
        };
        let mut page = Page::new(out, self.options.colour);
        story::exchange(&mut page, commands, &journey.exchange)?;
        story::journey(&mut page, journey, &self.mint_url)?;
        story::federation(&mut page, results)?;
        if !self.options.once {
            story::closing(&mut page, commands)?;
        }
        page.flush()?;
        Ok(())
    }
}

fn write(report: &Value, out: &mut dyn Write) -> Result<(), DemoError> {
    serde_json::to_writer(&mut *out, report)?;
    writeln!(out)?;
    out.flush()?;
    Ok(())
}

/// Waits for a signal, or for a region to fail.
async fn stay_up(regions: &mut Regions<'_>, signals: &mut Signals) -> Result<(), DemoError> {
    tokio::select! {
        () = signals.any() => Ok(()),
        error = regions.ended() => Err(error.into()),
    }
}

/// Creates a client's credentials and the hash of its secret, with `exequatur client secret`.
async fn new_client(
    program: &Program,
    id: &'static str,
) -> Result<(Credentials, String), ProgramError> {
    let report = program.report(&["client", "secret"]).await?;
    let secret = zeroize::Zeroizing::new(report.text("client_secret")?.to_owned());
    Ok((Credentials { id, secret }, report.text("secret_sha256")?.to_owned()))
}
