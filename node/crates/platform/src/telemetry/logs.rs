//! Log output: one subscriber for the process, which writes to standard error.
//!
//! The configured level applies to the crates of this project. Libraries log at `warn` at most,
//! because their debug output contains headers and frames, and thus credentials.
//!
//! No thread waits for standard error, except in a flush of limited length. If the output is not
//! read, lines are dropped and counted.

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    fmt::Arguments,
    io::{self, Write},
    panic::{self, PanicHookInfo},
    sync::{
        LazyLock,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use prometheus_client::metrics::counter::Counter;
use tracing_subscriber::{
    filter::{LevelFilter, Targets},
    fmt,
    layer::SubscriberExt as _,
    registry,
    util::SubscriberInitExt as _,
};

use super::log_queue::LogQueue;

/// The time for which a process that ends waits for its last lines. With the stop of a node, it
/// stays below the ten seconds that container runtimes grant.
const FLUSH_MAX: Duration = Duration::from_millis(700);
/// The time for which a thread that panics waits for its message. The process may abort next.
const PANIC_FLUSH_MAX: Duration = Duration::from_millis(100);

static QUEUE: LazyLock<LogQueue> = LazyLock::new(|| LogQueue::new(queue_bytes_max()));
/// True once a thread writes the lines of [`QUEUE`].
static IS_INSTALLED: AtomicBool = AtomicBool::new(false);

/// The format of a log line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Text for people: one line per event, with the fields after the message.
    #[default]
    Text,
    /// JSON for log collectors: one object per line.
    Json,
}

/// Installs the process's log output at `level`. Call this function once, before anything is
/// logged. The messages of panics then go through the same queue. `main` must hold a
/// [`FlushGuard`].
///
/// # Errors
/// See [`LogsError`].
pub fn install(format: LogFormat, level: LevelFilter) -> Result<(), LogsError> {
    let lines = fmt::layer().with_writer(|| StandardError);
    let installed = match format {
        LogFormat::Text => registry().with(filter(level)).with(lines).try_init(),
        LogFormat::Json => {
            registry().with(filter(level)).with(lines.json().flatten_event(true)).try_init()
        }
    };
    installed.map_err(|_| LogsError::Installed)?;
    let writer = thread::Builder::new().name("log".to_owned());
    writer.spawn(write_lines).map_err(LogsError::Thread)?;
    IS_INSTALLED.store(true, Ordering::Release);
    panic::set_hook(Box::new(report_panic));
    Ok(())
}

/// Waits until the lines that were logged are written, but for less than a second.
pub fn flush() {
    if IS_INSTALLED.load(Ordering::Acquire) {
        QUEUE.flush(FLUSH_MAX);
    }
}

/// Calls [`flush`] when it is dropped, which a panic of its thread also causes.
#[derive(Debug)]
#[must_use]
pub struct FlushGuard;

impl Drop for FlushGuard {
    fn drop(&mut self) {
        flush();
    }
}

/// Standard error. After [`install`], each write is a line of the log: it keeps its place among the
/// others, and never blocks.
#[derive(Clone, Copy, Debug)]
pub struct StandardError;

impl Write for StandardError {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if !IS_INSTALLED.load(Ordering::Acquire) {
            return io::stderr().write(line);
        }
        QUEUE.push(line);
        Ok(line.len())
    }

    /// Writes the whole text at once, so that no part of it is dropped alone.
    fn write_fmt(&mut self, text: Arguments<'_>) -> io::Result<()> {
        self.write_all(text.to_string().as_bytes())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The reason why log output cannot be installed.
#[derive(Debug, thiserror::Error)]
pub enum LogsError {
    /// The process has log output already.
    #[error("log output is already configured: configure it once, at the start of the program")]
    Installed,
    /// The operating system refuses another thread.
    #[error("cannot start the thread that writes the log")]
    Thread(#[source] io::Error),
}

/// Returns the counter of the lines that this process has dropped.
pub(super) fn dropped_lines() -> Counter {
    QUEUE.dropped.clone()
}

/// Returns the size from which the queue drops lines: that of about 5,000 lines.
fn queue_bytes_max() -> usize {
    crate::failpoint!("log-queue-is-short", 256);
    1024 * 1024
}

fn write_lines() {
    QUEUE.write_to(io::stderr(), |lines| {
        tracing::error!(
            lines,
            "dropped lines of the log, because standard error did not take them"
        );
    });
}

/// Writes what the standard hook writes. That one would block the thread of a request on a full
/// pipe.
fn report_panic(panic: &PanicHookInfo<'_>) {
    let current = thread::current();
    let mut text = format!("thread '{}' {panic}\n", current.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text = format!("{text}{backtrace}\n");
    }
    QUEUE.push(text.as_bytes());
    // While the output is blocked, each panic would otherwise wait for the whole time limit.
    if !QUEUE.is_stalled() {
        QUEUE.flush(PANIC_FLUSH_MAX);
    }
}

/// Enables the crates of this project, whose names all start with `exequatur`, at `level`, and all
/// others at `warn` at most.
///
/// The library for Raft warns of every call that fails, several times a second for a silent node.
/// The node reports silent nodes itself, so those warnings need `debug`.
fn filter(level: LevelFilter) -> Targets {
    let of_raft = if level >= LevelFilter::DEBUG { LevelFilter::WARN } else { LevelFilter::ERROR };
    Targets::new()
        .with_default(level.min(LevelFilter::WARN))
        .with_target("exequatur", level)
        .with_target("openraft", level.min(of_raft))
}

#[cfg(any(test, feature = "testing"))]
pub mod testing {
    //! Records log lines for tests.

    use std::{
        fmt::Debug,
        sync::{Arc, LazyLock, Mutex},
    };

    use tracing::{
        Dispatch, Event, Level, Metadata, Subscriber,
        field::Field,
        span::{Attributes, Id, Record},
        subscriber::{DefaultGuard, set_default},
    };
    use tracing_subscriber::{filter::LevelFilter, layer::SubscriberExt as _, registry};

    use crate::sync::lock;

    /// A second subscriber, which wants nothing. `tracing` remembers for the whole process whether a line
    /// is wanted. While only one subscriber exists, it asks that of the thread which reaches the line
    /// first. So a test that does not listen would hide the line from one that does.
    static SECOND: LazyLock<Dispatch> =
        LazyLock::new(|| Dispatch::new(registry().with(LevelFilter::OFF)));

    /// The lines that this project's crates log on one thread, at `info` and above: the message and
    /// the fields of each.
    #[derive(Clone, Default)]
    pub struct LogLines(Arc<Mutex<Vec<(String, String)>>>);

    impl LogLines {
        /// Records the lines of this thread until the guard is dropped.
        #[must_use]
        pub fn listen(&self) -> DefaultGuard {
            LazyLock::force(&SECOND);
            set_default(self.clone())
        }

        /// Returns the messages since the last call.
        #[must_use]
        pub fn take(&self) -> Vec<String> {
            self.take_all().into_iter().map(|(message, _)| message).collect()
        }

        /// Returns the messages since the last call, each followed by its fields.
        #[must_use]
        pub fn take_with_fields(&self) -> Vec<String> {
            self.take_all().into_iter().map(|(message, fields)| message + &fields).collect()
        }

        fn take_all(&self) -> Vec<(String, String)> {
            std::mem::take(&mut lock(&self.0))
        }
    }

    impl Subscriber for LogLines {
        fn enabled(&self, metadata: &Metadata<'_>) -> bool {
            *metadata.level() <= Level::INFO && metadata.target().starts_with("exequatur")
        }

        fn event(&self, event: &Event<'_>) {
            let mut message = String::new();
            let mut fields = String::new();
            event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
                "message" => message = format!("{value:?}"),
                name => fields.push_str(&format!(" {name}={value:?}")),
            });
            lock(&self.0).push((message, fields));
        }

        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }

        fn record(&self, _: &Id, _: &Record<'_>) {}

        fn record_follows_from(&self, _: &Id, _: &Id) {}

        fn enter(&self, _: &Id) {}

        fn exit(&self, _: &Id) {}
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn a_line_is_recorded_although_another_thread_has_reached_it_first() {
        let log = || tracing::info!("a line");
        let lines = testing::LogLines::default();
        let _listening = lines.listen();
        thread::spawn(log).join().unwrap();
        log();
        assert_eq!(lines.take(), ["a line"]);
    }

    #[test]
    fn warnings_of_raft_need_the_level_debug() {
        let heartbeats = "openraft::core::heartbeat::worker";
        assert!(!filter(LevelFilter::INFO).would_enable(heartbeats, &Level::WARN));
        assert!(filter(LevelFilter::INFO).would_enable(heartbeats, &Level::ERROR));
        assert!(filter(LevelFilter::DEBUG).would_enable(heartbeats, &Level::WARN));
        assert!(!filter(LevelFilter::OFF).would_enable(heartbeats, &Level::ERROR));
    }

    #[test]
    fn libraries_never_log_below_warn() {
        let detailed = filter(LevelFilter::TRACE);
        assert!(detailed.would_enable("exequatur_issuance::audit", &Level::TRACE));
        assert!(detailed.would_enable("hyper", &Level::WARN));
        assert!(!detailed.would_enable("hyper", &Level::INFO));
        let quiet = filter(LevelFilter::ERROR);
        assert!(!quiet.would_enable("hyper", &Level::WARN));
        assert!(!quiet.would_enable("exequatur", &Level::WARN));
    }
}
