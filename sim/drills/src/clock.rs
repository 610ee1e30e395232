//! Gives a node a wall clock of its own, and does not change its other clocks.

use std::{fs, path::PathBuf};

use exequatur_lab::{LabError, federation::DrillLab};

/// The file in a node's directory with the difference of its clock.
const OFFSET_FILE: &str = "clock";

/// Restarts a node with its own wall clock, which is correct until it is set.
pub(super) async fn install(lab: &mut DrillLab, node: usize) -> Result<(), LabError> {
    set(lab, node, "+0s")?;
    lab.stop(node).await?;
    let usual = lab.node(node).environment.clone();
    let file = lab.node(node).path(OFFSET_FILE);
    lab.node_mut(node).environment.extend([
        ("LD_PRELOAD".into(), find_library()?.into()),
        ("FAKETIME_TIMESTAMP_FILE".into(), file.into()),
        ("FAKETIME_NO_CACHE".into(), "1".into()),
        ("FAKETIME_DONT_FAKE_MONOTONIC".into(), "1".into()),
    ]);
    lab.start(node)?;
    // Commands keep the machine's clock.
    lab.node_mut(node).environment = usual;
    lab.ready(node).await.map(drop)
}

/// Sets a node's own wall clock. `offset` is its difference from the machine's clock, such as
/// `+300s`.
pub(super) fn set(lab: &DrillLab, node: usize, offset: &str) -> Result<(), LabError> {
    Ok(lab.node(node).write(OFFSET_FILE, offset)?)
}

fn find_library() -> Result<PathBuf, LabError> {
    let folders = fs::read_dir("/usr/lib")?.flatten();
    let mut files = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
    let missing = "cannot change a node's clock: install the package `libfaketime`";
    Ok(files.find(|file| file.exists()).ok_or(missing)?)
}
