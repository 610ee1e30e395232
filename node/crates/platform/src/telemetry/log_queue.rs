//! The queue between the threads that log and the one thread that writes to standard error.
//!
//! A write to a pipe blocks while its reader is stalled, as when journald or a container runtime
//! hangs. So only one thread writes. While it is blocked, lines wait up to a limit, and further
//! ones are dropped and counted.
//!
//! `tracing-appender` 0.2.6 does not fit: if its queue is full at the exit, `WorkerGuard` reports that
//! with `println!`, which blocks if standard output is the same pipe. It also flushes only by ending
//! its thread, and does not count the lines that the output refuses.

use std::{
    io::Write,
    mem,
    sync::{Condvar, Mutex, PoisonError},
    time::Duration,
};

use prometheus_client::metrics::counter::Counter;

use crate::sync::lock;

/// Lines that wait to be written.
pub(super) struct LogQueue {
    state: Mutex<State>,
    /// Wakes the writer.
    filled: Condvar,
    /// Wakes the threads that flush.
    drained: Condvar,
    bytes_max: usize,
    /// The number of all lines that were dropped.
    pub(super) dropped: Counter,
}

#[derive(Default)]
struct State {
    lines: Vec<Vec<u8>>,
    /// The size of `lines`.
    bytes: usize,
    /// The number of dropped lines that the log has not mentioned yet.
    unreported: u64,
    /// True while the writer has lines that it has taken from the queue.
    is_writing: bool,
    /// True if a flush has given up on these lines.
    is_stalled: bool,
}

impl LogQueue {
    /// Creates a queue that drops lines while `bytes_max` bytes wait. The writer may hold as many.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            state: Mutex::default(),
            filled: Condvar::new(),
            drained: Condvar::new(),
            bytes_max,
            dropped: Counter::default(),
        }
    }

    /// Adds a line, or drops it. This never waits for the output.
    pub(super) fn push(&self, line: &[u8]) {
        let mut state = lock(&self.state);
        if state.bytes >= self.bytes_max {
            self.count_dropped(&mut state);
            return;
        }
        state.bytes += line.len();
        state.lines.push(line.to_vec());
        drop(state);
        self.filled.notify_one();
    }

    /// Waits until all lines are written, but at most for `max`.
    pub(super) fn flush(&self, max: Duration) {
        let is_busy = |state: &mut State| state.is_writing || !state.lines.is_empty();
        let waited = self.drained.wait_timeout_while(lock(&self.state), max, is_busy);
        let (mut state, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        state.is_stalled = wait.timed_out();
    }

    /// Returns true if the last flush has given up, and the writer is still where it was then.
    pub(super) fn is_stalled(&self) -> bool {
        lock(&self.state).is_stalled
    }

    /// Writes lines for as long as the process runs. When `output` accepts lines again, `report` gets
    /// the number of those that were dropped, and may add a line about them.
    pub(super) fn write_to(&self, mut output: impl Write, report: impl Fn(u64)) -> ! {
        // A report to an output that fails would be dropped too, and cause the next report.
        let mut works = true;
        loop {
            let (lines, dropped) = self.take(works);
            if dropped > 0 {
                report(dropped);
            }
            for line in lines {
                // One call for each line: a pipe keeps a short write apart from those of other writers.
                works = output.write_all(&line).is_ok();
                if !works {
                    self.count_dropped(&mut lock(&self.state));
                }
            }
        }
    }

    /// Waits for work. Returns all lines and, if `may_report`, the number of dropped ones.
    fn take(&self, may_report: bool) -> (Vec<Vec<u8>>, u64) {
        let mut state = lock(&self.state);
        state.is_writing = false;
        state.is_stalled = false;
        self.drained.notify_all();
        let has_report = |state: &State| may_report && state.unreported > 0;
        let is_idle = |state: &mut State| state.lines.is_empty() && !has_report(state);
        let mut state =
            self.filled.wait_while(state, is_idle).unwrap_or_else(PoisonError::into_inner);
        state.is_writing = true;
        state.bytes = 0;
        let dropped = if may_report { mem::take(&mut state.unreported) } else { 0 };
        (mem::take(&mut state.lines), dropped)
    }

    fn count_dropped(&self, state: &mut State) {
        state.unreported += 1;
        self.dropped.inc();
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io,
        sync::{Arc, mpsc},
        thread,
    };

    use super::*;

    /// An output that shows each line, and then blocks until it is told the result.
    struct Output {
        shown: mpsc::Sender<String>,
        results: mpsc::Receiver<io::Result<()>>,
    }

    impl Write for Output {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.shown.send(String::from_utf8(line.to_vec()).unwrap()).unwrap();
            self.results.recv().unwrap().map(|()| line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Starts the writer of a queue of two bytes.
    fn start() -> (Arc<LogQueue>, mpsc::Receiver<String>, mpsc::Sender<io::Result<()>>) {
        let queue = Arc::new(LogQueue::new(2));
        let (shown, lines) = mpsc::channel();
        let (answer, results) = mpsc::channel();
        let own = Arc::clone(&queue);
        thread::spawn(move || {
            let report = |count: u64| own.push(format!("dropped {count}").as_bytes());
            own.write_to(Output { shown, results }, report);
        });
        (queue, lines, answer)
    }

    #[test]
    fn a_blocked_output_costs_lines_and_the_gap_is_marked() {
        let (queue, lines, answer) = start();
        queue.push(b"a");
        assert_eq!(lines.recv().unwrap(), "a");
        for line in [b"b", b"c", b"d", b"e", b"f"] {
            queue.push(line);
        }
        assert_eq!(queue.dropped.get(), 3);
        queue.flush(Duration::from_millis(1));
        assert!(queue.is_stalled());

        for _ in 0..4 {
            answer.send(Ok(())).unwrap();
        }
        queue.flush(Duration::from_secs(3_600));
        assert_eq!(lines.try_iter().collect::<Vec<_>>(), ["b", "c", "dropped 3"]);
        assert!(!queue.is_stalled());
    }

    #[test]
    fn lines_that_the_output_refuses_are_reported_once_it_works() {
        let (queue, lines, answer) = start();
        answer.send(Err(io::ErrorKind::StorageFull.into())).unwrap();
        queue.push(b"a");
        queue.flush(Duration::from_secs(3_600));
        assert_eq!(queue.dropped.get(), 1);
        for _ in 0..2 {
            answer.send(Ok(())).unwrap();
        }
        queue.push(b"b");
        assert_eq!(lines.iter().take(3).collect::<Vec<_>>(), ["a", "b", "dropped 1"]);
    }
}
