//! One run of the demo: writes the files, starts the regions, prints the story, and stops
//! everything in order.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    process::Command,
};

use exequatur_platform::{net::loopback::free_port, seams::Seams};
use serde_json::Value;
use tokio::task::block_in_place;

use super::{
    DemoError, DemoOptions, Story, Streams,
    chain::Chain,
    commands::Commands,
    configuration::{BILLING_API, GATEWAY, INTROSPECTOR, ORDERS_API, SITES, SecretHashes, Tables},
    custody::Custody,
    federation::{AgreedState, Failover, LogoutEntry, Regions},
    files::{self, Layout, Surroundings},
    http::{Credentials, HttpClient},
    journey::{Clients, Journey, JourneyContext},
    page::Page,
    program::{Program, ProgramError, Report},
    propagation::RemoteRegion,
    report::report,
    story,
    tour::Tour,
};
use crate::{
    directory::DemoDirectory,
    kit::{self, Authority, Balancer, GlobalIssuer, KitError, Node},
    signals::Signals,
};

/// One run of the demo, after the start of the global issuer.
pub(super) struct Stage<'a> {
    pub(super) options: &'a DemoOptions,
    pub(super) seams: &'a Seams,
    /// The path of `exequatur`.
    pub(super) program: PathBuf,
    pub(super) issuer: &'a GlobalIssuer,
}

/// The regions of a federation that is formed, and the clients' credentials.
struct PreparedStage {
    nodes: Vec<Node>,
    layouts: Vec<Layout>,
    /// Only the tour has a stand-in, and therefore needs a balancer.
    balancer: Option<Balancer>,
    clients: Clients,
    http: HttpClient,
}

/// The results of the selected story.
enum StoryOutcome {
    Chain(Chain),
    Keys(Custody),
    Token(Box<StoryResult>),
    Tour(Box<Tour>),
}

/// The results of the story `token`: the journey of one token, and the federation.
pub(super) struct StoryResult {
    pub(super) journey: Journey,
    pub(super) agreed: AgreedState,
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
        let prepared = block_in_place(|| self.prepare(&directory, &mut progress));
        // Ctrl-C also ends the commands that form the federation.
        let prepared = tokio::select! {
            biased;
            () = signals.any() => return Err(DemoError::Interrupted),
            () = tokio::task::yield_now() => prepared?,
        };
        let mut regions = Regions::start(&prepared.nodes)?;
        let travelled = tokio::select! {
            () = signals.any() => Err(DemoError::Interrupted),
            tale = Box::pin(self.travel(&prepared, &mut regions, &mut progress)) => tale,
        };
        let printed = travelled.and_then(|tale| match (self.options.output_json, &tale) {
            (true, StoryOutcome::Token(results)) => {
                directory.keep();
                write(&report(results, prepared.layouts.iter()), out)
            }
            (true, StoryOutcome::Chain(chain)) => write(&chain.report(), out),
            (true, StoryOutcome::Keys(custody)) => write(&custody.report(), out),
            (false, StoryOutcome::Token(results)) => {
                self.story(results, &prepared, &directory, out)
            }
            (true, StoryOutcome::Tour(tour)) => write(&tour.report(), out),
            (false, StoryOutcome::Tour(tour)) => {
                let mut page = Page::new(out, self.options.colour);
                Ok(tour.print(&mut page, !self.options.once)?)
            }
            (false, StoryOutcome::Chain(chain)) => self.print(out, |page| chain.print(page)),
            (false, StoryOutcome::Keys(custody)) => self.print(out, |page| custody.print(page)),
        });
        let result = match printed {
            Ok(()) if !self.options.once => stay_up(&mut regions, signals).await,
            ended => ended,
        };
        // On every path, stop the regions and wait for their end. The first error is the cause.
        let stopped = block_in_place(|| regions.stop());
        result.and(stopped.map_err(DemoError::from))?;
        if !self.options.once {
            // Ignore errors, because the terminal may have been closed.
            let _ = story::print_last_line(&mut progress, &directory);
        }
        Ok(())
    }

    /// Writes the files, and forms the federation.
    fn prepare(
        &self,
        above: &DemoDirectory,
        page: &mut Page<'_>,
    ) -> Result<PreparedStage, DemoError> {
        let program = &self.program;
        let provider = self.issuer.issuer();
        let hsm = self.options.hsm;
        story::print_title(page)?;
        story::up(page, "global issuer", provider, None)?;
        let (gateway, gateway_hash) = new_client(program, GATEWAY)?;
        let (introspector, hash) = new_client(program, INTROSPECTOR)?;
        let secret_hashes = SecretHashes { gateway: &gateway_hash, introspector: &hash };
        for credentials in [&gateway, &introspector] {
            files::write_credentials(above, credentials)?;
        }
        let orders = files::new_key_client(above, ORDERS_API)?;
        let billing = files::new_key_client(above, BILLING_API)?;
        let authority = || Authority::new("Exequatur demo authority");
        let authority = (!self.options.plain_http).then(authority).transpose()?;
        if let Some(authority) = &authority {
            above.write(files::AUTHORITY_FILE, &authority.pem)?;
        }
        let balancer = (self.options.story == Story::Tour).then(free_port);
        let balancer = balancer.transpose().map_err(KitError::Listen)?;
        let around =
            Surroundings { program, provider, authority: authority.as_ref(), hsm, balancer };
        let tables = SITES.map(|site| Tables { site, shared: above.path(), secret_hashes });
        let nodes = tables.into_iter().map(|tables| files::write(tables, around));
        let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
        story::up(page, "files", &above.path().display().to_string(), None)?;

        let started = self.seams.clock.monotonic();
        kit::form(&nodes)?;
        let took = self.seams.clock.monotonic().saturating_sub(started);
        let keys = if hsm { "SoftHSM" } else { "files" };
        let formed = format!("three regions have joined by invites, with keys in {keys}");
        story::up(page, "federation", &formed, Some(took))?;
        Ok(PreparedStage {
            layouts: nodes.iter().map(Layout::new).collect(),
            balancer: files::start_balancer(&nodes, around)?,
            nodes,
            clients: Clients { gateway, introspector, orders, billing },
            http: HttpClient::new(authority.map(|authority| authority.pem).as_deref())?,
        })
    }

    async fn travel(
        &self,
        prepared: &PreparedStage,
        regions: &mut Regions<'_>,
        page: &mut Page<'_>,
    ) -> Result<StoryOutcome, DemoError> {
        let PreparedStage { nodes, layouts, balancer, clients, http } = prepared;
        let started = self.seams.clock.monotonic();
        let agreed = block_in_place(|| regions.wait_until_agreed())?;
        let took = self.seams.clock.monotonic().saturating_sub(started);
        for layout in layouts {
            story::up(page, layout.site.name, &format!("ready at {}", layout.issuer), None)?;
        }
        let said = format!("{} leads, {} nodes vote", agreed.leader, agreed.voters);
        story::up(page, "leader", &said, Some(took))?;
        let (home, layout) = nodes.first().zip(layouts.first()).ok_or(DemoError::NoRegion)?;
        let abroad: Vec<RemoteRegion> = layouts.iter().skip(1).map(RemoteRegion::new).collect();
        let traveller = JourneyContext {
            http,
            program: &Program(home.clone()),
            layout,
            mint_url: &self.issuer.mint_url(),
            clients,
            abroad: &abroad,
            seams: self.seams,
        };
        match self.options.story {
            Story::Chain => return Ok(StoryOutcome::Chain(traveller.call().await?)),
            Story::Keys => return Ok(StoryOutcome::Keys(traveller.keep_keys().await?)),
            Story::Tour => {
                let balancer = balancer.as_ref().ok_or(DemoError::NoRegion)?;
                let tour = traveller.tour(nodes, balancer, regions).await?;
                return Ok(StoryOutcome::Tour(Box::new(tour)));
            }
            Story::Token => {}
        }
        let journey = traveller.travel().await?;
        let clock = self.seams.clock.as_ref();
        let entry = regions.last_logout(clock).await?;
        let failover = block_in_place(|| regions.lose_leader(&agreed.leader, clock))?;
        Ok(StoryOutcome::Token(Box::new(StoryResult { journey, agreed, entry, failover })))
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
        prepared: &PreparedStage,
        directory: &DemoDirectory,
        out: &mut dyn Write,
    ) -> Result<(), DemoError> {
        let layout = prepared.layouts.first().ok_or(DemoError::NoRegion)?;
        let journey = &results.journey;
        let mint_url = &self.issuer.mint_url();
        let commands = Commands {
            directory: directory.path(),
            layout,
            endpoints: &journey.endpoints,
            mint_url,
            executable: &self.program,
            error_id: &journey.refused.error_id,
        };
        let mut page = Page::new(out, self.options.colour);
        story::exchange(&mut page, commands, &journey.exchange)?;
        story::journey(&mut page, journey, mint_url)?;
        story::federation(&mut page, results)?;
        if !self.options.once {
            story::print_next_commands(&mut page, commands)?;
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

/// Creates a client's credentials and the hash of its secret, with `exequatur config add-client`.
fn new_client(program: &Path, id: &'static str) -> Result<(Credentials, String), ProgramError> {
    // Without --config, the command would check the client against a region that this machine has.
    const SECRET: [&str; 8] =
        ["config", "add-client", "gateway", "--print", "--config", "/dev/null", "--output", "json"];
    let report = Report::parse(&SECRET, &kit::run(Command::new(program).args(SECRET))?)?;
    let secret = zeroize::Zeroizing::new(report.text("client_secret")?.to_owned());
    Ok((Credentials { id, secret }, report.text("secret_sha256")?.to_owned()))
}
