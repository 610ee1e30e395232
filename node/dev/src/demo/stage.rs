//! One run of the demo: writes the files, starts the regions, prints the story, and stops
//! everything in order.

use std::{
    future::pending,
    io::{self, Write},
    path::PathBuf,
};

use exequatur_platform::seams::Seams;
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
    http::HttpClient,
    journey::{Clients, Journey, JourneyContext},
    page::Page,
    program::{Program, new_client},
    propagation::RemoteRegion,
    report::report,
    story,
    tour::{Application, Scene, Tour},
};
use crate::{
    directory::DemoDirectory,
    kit::{self, Authority, GlobalIssuer, Node},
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

/// The regions of a federation that is formed, and what uses them.
struct PreparedStage {
    nodes: Vec<Node>,
    layouts: Vec<Layout>,
    cast: Cast,
    http: HttpClient,
}

/// What uses the regions.
enum Cast {
    /// In the tour, a gateway and the services behind it.
    Gateway(Box<Scene>),
    /// In the other stories, clients that ask for their tokens themselves.
    Clients(Box<Clients>),
}

/// The results of the selected story.
enum StoryOutcome {
    Chain(Chain),
    Keys(Custody),
    Token(Box<StoryResult>),
    /// The tour takes long, so it has printed each step already. These are its results as JSON.
    Tour(Value),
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
        let mut unprinted = io::sink();
        let steps: &mut dyn Write = if self.options.output_json { &mut unprinted } else { out };
        let mut steps = Page::new(steps, self.options.colour);
        let travelled = tokio::select! {
            () = signals.any() => Err(DemoError::Interrupted),
            tale = Box::pin(self.travel(&prepared, &mut regions, &mut progress, &mut steps)) => tale,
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
            (true, StoryOutcome::Tour(results)) => write(results, out),
            (false, StoryOutcome::Tour(_)) => Ok(()),
            (false, StoryOutcome::Chain(chain)) => self.print(out, |page| chain.print(page)),
            (false, StoryOutcome::Keys(custody)) => self.print(out, |page| custody.print(page)),
        });
        let result = match printed {
            Ok(()) if !self.options.once => self.stay_up(&prepared, &mut regions, signals).await,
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
        story::up(page, "provider", provider, None)?;
        let authority = || Authority::new("Exequatur demo authority");
        let authority = (!self.options.plain_http).then(authority).transpose()?;
        if let Some(authority) = &authority {
            above.write(files::AUTHORITY_FILE, &authority.pem)?;
        }
        let around = Surroundings { program, provider, authority: authority.as_ref(), hsm };
        let (cast, nodes) = if self.options.story == Story::Tour {
            let (scene, nodes) = Scene::start(above.path(), around, self.issuer)?;
            (Cast::Gateway(Box::new(scene)), nodes)
        } else {
            let (clients, nodes) = write_with_clients(above, around)?;
            (Cast::Clients(Box::new(clients)), nodes)
        };
        story::up(page, "files", &above.path().display().to_string(), None)?;

        let started = self.seams.clock.monotonic();
        kit::form(&nodes)?;
        let took = self.seams.clock.monotonic().saturating_sub(started);
        let keys = if hsm { "SoftHSM" } else { "files" };
        let formed = format!("three regions have joined by invites, with keys in {keys}");
        story::up(page, "federation", &formed, Some(took))?;
        Ok(PreparedStage {
            layouts: nodes.iter().map(Layout::new).collect(),
            nodes,
            cast,
            http: HttpClient::new(authority.map(|authority| authority.pem).as_deref())?,
        })
    }

    async fn travel(
        &self,
        prepared: &PreparedStage,
        regions: &mut Regions<'_>,
        page: &mut Page<'_>,
        steps: &mut Page<'_>,
    ) -> Result<StoryOutcome, DemoError> {
        let PreparedStage { nodes, layouts, cast, http } = prepared;
        let started = self.seams.clock.monotonic();
        let agreed = block_in_place(|| regions.wait_until_agreed())?;
        let took = self.seams.clock.monotonic().saturating_sub(started);
        for layout in layouts {
            story::up(page, layout.site.name, &format!("ready at {}", layout.issuer), None)?;
        }
        let said = format!("{} leads, {} nodes vote", agreed.leader, agreed.voters);
        story::up(page, "leader", &said, Some(took))?;
        let mint_url = &self.issuer.mint_url();
        let clients = match cast {
            Cast::Clients(clients) => clients,
            Cast::Gateway(scene) => {
                let tour = Tour {
                    application: Application { http, mint_url, scene },
                    nodes: nodes.as_slice().try_into().map_err(|_| DemoError::NoRegion)?,
                    seams: self.seams,
                    keeps_running: !self.options.once,
                };
                return Ok(StoryOutcome::Tour(tour.run(regions, steps).await?));
            }
        };
        let (home, layout) = nodes.first().zip(layouts.first()).ok_or(DemoError::NoRegion)?;
        let abroad: Vec<RemoteRegion> = layouts.iter().skip(1).map(RemoteRegion::new).collect();
        let traveller = JourneyContext {
            http,
            program: &Program(home.clone()),
            layout,
            mint_url,
            clients,
            abroad: &abroad,
            seams: self.seams,
        };
        match self.options.story {
            Story::Chain => return Ok(StoryOutcome::Chain(traveller.call().await?)),
            Story::Keys => return Ok(StoryOutcome::Keys(traveller.keep_keys().await?)),
            Story::Token | Story::Tour => {}
        }
        let journey = traveller.travel().await?;
        let clock = self.seams.clock.as_ref();
        let entry = regions.last_logout(clock).await?;
        let failover = block_in_place(|| regions.lose_leader(&agreed.leader, clock))?;
        Ok(StoryOutcome::Token(Box::new(StoryResult { journey, agreed, entry, failover })))
    }

    /// Waits for a signal, or for a region to fail.
    async fn stay_up(
        &self,
        prepared: &PreparedStage,
        regions: &mut Regions<'_>,
        signals: &mut Signals,
    ) -> Result<(), DemoError> {
        let requests = async {
            let Cast::Gateway(scene) = &prepared.cast else { return pending().await };
            let mint_url = &self.issuer.mint_url();
            Application { http: &prepared.http, mint_url, scene }.keep_calling().await
        };
        tokio::select! {
            () = signals.any() => Ok(()),
            error = regions.ended() => Err(error.into()),
            never = requests => match never {},
        }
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

/// Writes the clients' credentials and the regions, for the stories other than the tour.
fn write_with_clients(
    above: &DemoDirectory,
    around: Surroundings<'_>,
) -> Result<(Clients, Vec<Node>), DemoError> {
    let (gateway, gateway_hash) = new_client(around.program, GATEWAY)?;
    let (introspector, hash) = new_client(around.program, INTROSPECTOR)?;
    let secret_hashes = SecretHashes { gateway: &gateway_hash, introspector: &hash };
    for credentials in [&gateway, &introspector] {
        files::write_credentials(above, credentials)?;
    }
    let orders = files::new_key_client(above, ORDERS_API)?;
    let billing = files::new_key_client(above, BILLING_API)?;
    let tables = SITES.map(|site| Tables { site, shared: above.path(), secret_hashes });
    let nodes = tables.into_iter().map(|tables| files::write_tables(tables, around));
    Ok((Clients { gateway, introspector, orders, billing }, nodes.collect::<Result<_, _>>()?))
}
