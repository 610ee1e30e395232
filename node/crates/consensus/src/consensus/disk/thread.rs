//! Runs disk jobs on one operating system thread.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::mpsc,
    thread,
};

use super::{DiskExecutor, Job};

/// A thread that runs jobs. It ends after the last handle was dropped and the last job is done.
#[derive(Clone, Debug)]
pub struct DiskThread {
    // The channel is unbounded, because the sender limits the number of waiting jobs.
    jobs: mpsc::Sender<Job>,
}

impl DiskThread {
    /// Starts the thread.
    ///
    /// # Errors
    /// The operating system cannot start a thread.
    pub fn start(name: &str) -> io::Result<Self> {
        let (jobs, waiting) = mpsc::channel::<Job>();
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            for job in waiting {
                // The submitter of a job must detect its panic. The thread continues with the other
                // jobs.
                if catch_unwind(AssertUnwindSafe(job)).is_err() {
                    tracing::error!("a disk job panicked");
                }
            }
        })?;
        Ok(Self { jobs })
    }
}

impl DiskExecutor for DiskThread {
    fn run(&self, job: Job) {
        // The thread ends only after all senders are dropped, and this one still exists.
        if self.jobs.send(job).is_err() {
            tracing::error!("the disk thread is gone");
        }
    }
}
