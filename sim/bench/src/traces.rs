//! `exequatur-bench traces`: what spans cost an exchange. Each node has the same core, and the load generator
//! shares the other with the collector.

use std::{
    ffi::OsString,
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use axum::{Router, extract::DefaultBodyLimit, routing::post};
use bytes::Bytes;
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Setup},
    load::Requests,
};
use exequatur_platform::entropy::{SystemEntropy, draw};
use tokio::net::TcpListener;

use super::{
    CONNECTIONS, Options, Run, TOKEN,
    machine::{LoadCore, NODE_CORE},
    pace::{Server, Traffic, rates},
    report::ratios,
};

/// The name of an exchange's span, which is in the exported bytes once for each.
const SPAN_NAME: &[u8] = b"POST /token";
/// The time between two exports, in milliseconds. With the default of five seconds, a node would
/// export during the window of another node, and the cost would be counted for that one.
const EXPORT_EVERY: &str = "50";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) options: Options,
}

/// A node of this build that is compared with the one without traces.
struct Variant {
    /// The beginning of the names of its rows.
    name: &'static str,
    /// The path of its endpoint at the collector, and the share of requests that it samples.
    export: Option<(&'static str, &'static str)>,
}

const VARIANTS: [Variant; 4] = [
    // A second node without traces shows how exact the run is.
    Variant { name: "control", export: None },
    Variant { name: "one_in_100", export: Some(("/few", "0.01")) },
    Variant { name: "all", export: Some(("/all", "1")) },
    Variant { name: "one_in_100_hanging", export: Some(("/hanging", "0.01")) },
];

/// The numbers of exchanges whose spans have arrived, by endpoint.
#[derive(Default)]
struct Received {
    few: AtomicUsize,
    all: AtomicUsize,
}

impl Arguments {
    pub(super) async fn measure(&self, run: &mut Run) -> Result<(), LabError> {
        let _core = LoadCore::enter()?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let collector = format!("http://{}", listener.local_addr()?);
        let received = Arc::new(Received::default());
        tokio::select! {
            _ = axum::serve(listener, router(&received)) => Err("the collector ended".into()),
            done = Box::pin(compare(run, &collector, &received)) => done,
        }
    }
}

/// Returns a collector of OTLP over HTTP, which only counts.
fn router(received: &Arc<Received>) -> Router {
    let count = |counter: fn(&Received) -> &AtomicUsize| {
        let received = Arc::clone(received);
        post(move |body: Bytes| {
            let spans = body.windows(SPAN_NAME.len()).filter(|bytes| *bytes == SPAN_NAME).count();
            counter(&received).fetch_add(spans, Ordering::Relaxed);
            std::future::ready(())
        })
    };
    Router::new()
        .route("/few", count(|received| &received.few))
        .route("/all", count(|received| &received.all))
        .route("/hanging", post(std::future::pending::<()>))
        .layer(DefaultBodyLimit::disable())
}

async fn compare(run: &mut Run, collector: &str, received: &Received) -> Result<(), LabError> {
    let setup = Setup { core: Some(NODE_CORE), keep_files: run.keep_files, ..Setup::default() };
    let without = run.start(&setup).await?;
    let program = run.programs.first().ok_or("the run has no program")?;
    let mut variants = Vec::new();
    for variant in &VARIANTS {
        let mut lab = DrillLab::form(program, &setup, &run.parties)?;
        lab.node_mut(0).environment.extend(variant.environment(collector));
        lab.start_all().await?;
        variants.push(lab);
    }
    let mut servers = Server::in_each(&without, 0)?;
    servers.extend(Server::in_each(&variants, 0)?);
    let prepare = async |count| {
        let requests = (0..count).map(|_| with_trace(&run.exchange()?));
        Ok(vec![Requests::Once(requests.collect::<Result<_, _>>()?); servers.len()])
    };
    let traffic = Traffic { row: "off_per_s", connections: CONNECTIONS, expected: TOKEN };
    let windows = run.pace.windows(traffic, &servers, prepare).await?;

    let [few, all] = [&received.few, &received.all].map(|count| count.load(Ordering::Relaxed));
    if few == 0 || all == 0 {
        return Err(format!("the collector got {few} and {all} spans from the two nodes").into());
    }
    let (off, others) = windows.split_at(without.len());
    let off = rates(off);
    run.report.add(traffic.row, &off);
    let off = off.first().ok_or("the run has no program")?;
    for (variant, windows) in VARIANTS.iter().zip(others) {
        run.report.add(&format!("{}_ratio", variant.name), &[ratios(&windows.rates, off)]);
    }
    run.report.add("one_in_100_spans", &[vec![few as f64]]);
    run.report.add("all_spans", &[vec![all as f64]]);
    Ok(())
}

impl Variant {
    fn environment(&self, collector: &str) -> Vec<(OsString, OsString)> {
        let Some((path, share)) = self.export else { return Vec::new() };
        let variables = [
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", format!("{collector}{path}")),
            ("OTEL_TRACES_SAMPLER", "traceidratio".to_owned()),
            ("OTEL_TRACES_SAMPLER_ARG", share.to_owned()),
            ("OTEL_BSP_SCHEDULE_DELAY", EXPORT_EVERY.to_owned()),
        ];
        variables.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
    }
}

/// Adds the `traceparent` of a new trace to a request, as a caller with traces does.
fn with_trace(request: &[u8]) -> Result<Vec<u8>, LabError> {
    let entropy = SystemEntropy::default();
    let trace = hex::encode(draw::<16>(&entropy)?);
    let parent = hex::encode(draw::<8>(&entropy)?);
    let header = format!("\r\ntraceparent: 00-{trace}-{parent}-01\r\n");
    Ok(str::from_utf8(request)?.replacen("\r\n", &header, 1).into_bytes())
}
