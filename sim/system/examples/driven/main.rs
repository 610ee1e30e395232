//! Runs the node as a library, controlled over standard streams. The program does everything that
//! `exequatur run` does, and has a line protocol with which a test makes this node
//! propose commands.
//!
//! The product has no such interface, because a program that can propose any command can revoke any
//! token. So this program is an example, which is not installed. A request is a line with a number
//! and a command. Its response is a line with the same number. Responses are sent as soon as they
//! are ready, in any order. The node stops at the end of standard input, so that it never outlives
//! the program that controls it.
#![expect(clippy::print_stderr, reason = "a program answers on its standard streams")]

mod question;

use std::{
    io::{BufRead as _, Write as _, stdin, stdout},
    process::ExitCode,
    sync::Arc,
};

use clap::Parser;
use exequatur_cli::Files;
use exequatur_consensus::consensus::Consensus;
use exequatur_platform::{
    error_chain::with_causes,
    seams::Seams,
    telemetry::logs::{FlushGuard, LogFormat, flush, install},
};
use exequatur_server::node::Node;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
    task::JoinSet,
};
use tracing_subscriber::filter::LevelFilter;

/// The maximum number of requests that wait to be read, and of responses that wait to be written.
const LINES_MAX: usize = 1_024;

/// Run the region's node and take questions from standard input.
#[derive(Debug, Parser)]
struct Arguments {
    #[command(flatten)]
    files: Files,
}

fn main() -> ExitCode {
    let _last_lines = FlushGuard;
    let _points = exequatur_platform::failpoints::from_environment();
    exequatur_platform::memory::use_small_pages();
    exequatur_platform::clock::align_timers();
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            flush();
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> Result<(), String> {
    install(LogFormat::Text, LevelFilter::INFO).map_err(|e| with_causes(&e))?;
    let configured = arguments.files.load().map_err(|e| e.to_string())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    runtime.map_err(|e| e.to_string())?.block_on(async {
        let mut terminate = signal(SignalKind::terminate()).map_err(|e| e.to_string())?;
        let node = Node::start(configured, Seams::system()).await.map_err(|e| with_causes(&e))?;
        let mut talking = JoinSet::new();
        talking.spawn(serve_requests(node.consensus()));
        let stop = async {
            tokio::select! {
                _ = terminate.recv() => {}
                // The controlling program has ended.
                _ = talking.join_next() => {}
            }
        };
        node.serve(Box::pin(stop)).await.map_err(|e| with_causes(&e))
    })
}

/// Responds to requests until standard input ends.
async fn serve_requests(consensus: Arc<Consensus>) {
    let (questions, mut asked) = mpsc::channel::<String>(LINES_MAX);
    let (answers, mut answered) = mpsc::channel::<String>(LINES_MAX);
    // Standard streams block, so each one has a thread. Both threads end with the process.
    std::thread::spawn(move || {
        for line in stdin().lock().lines().map_while(Result::ok) {
            if questions.blocking_send(line).is_err() {
                return;
            }
        }
    });
    std::thread::spawn(move || {
        while let Some(line) = answered.blocking_recv() {
            let mut out = stdout().lock();
            if out.write_all(line.as_bytes()).and_then(|()| out.flush()).is_err() {
                return;
            }
        }
    });
    let mut tasks = JoinSet::new();
    while let Some(line) = asked.recv().await {
        let Some((number, question)) = line.split_once(' ') else { continue };
        let number = number.to_owned();
        let question = question.to_owned();
        let consensus = Arc::clone(&consensus);
        let answers = answers.clone();
        tasks.spawn(async move {
            let answer = question::answer(&consensus, &question).await;
            // Sending fails only if the receiver of the responses was dropped.
            let _ = answers.send(format!("{number} {answer}\n")).await;
        });
        while tasks.try_join_next().is_some() {}
    }
}
