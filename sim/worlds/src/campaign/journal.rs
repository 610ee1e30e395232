//! The journal of finished worlds, one line each, so that an interrupted campaign can continue.

use std::{
    collections::BTreeMap,
    fs::{File, OpenOptions},
    io::{BufRead as _, BufReader, Write as _},
    path::{Path, PathBuf},
    sync::Mutex,
};

use exequatur_core::fixed::FixedBytes;
use exequatur_verify::jose::sha256;
use serde::{Deserialize, Serialize};

use super::{Run, Summary};
use crate::lock;

pub(super) struct Journal {
    path: PathBuf,
    file: Mutex<File>,
    known: BTreeMap<u64, Summary>,
}

/// The first line of a journal. It identifies the build and the options of its worlds.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Title {
    /// SHA-256 of the program.
    program: String,
    seconds: u64,
    changes: Vec<String>,
}

/// A finished world: every line after the first.
#[derive(Serialize, Deserialize)]
struct Line {
    seed: u64,
    summary: Summary,
}

impl Journal {
    /// Opens a journal, or creates it. Fails if its worlds ran with another build or other options.
    pub(super) fn open(path: &Path, run: &Run) -> Result<Self, String> {
        let failed = |error: &dyn std::fmt::Display| format!("`{}`: {error}", path.display());
        let title = Title {
            program: program().map_err(|error| failed(&error))?,
            seconds: run.pace.seconds,
            changes: run.changes.options(),
        };
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder).map_err(|error| failed(&error))?;
        }
        let mut options = OpenOptions::new();
        let file = options.read(true).append(true).create(true).open(path);
        let mut file = file.map_err(|error| failed(&error))?;
        let mut lines = BufReader::new(&file).lines().map_while(Result::ok);
        let mut known = BTreeMap::new();
        match lines.next() {
            None => {
                let line = serde_json::to_string(&title).map_err(|error| failed(&error))?;
                writeln!(file, "{line}").map_err(|error| failed(&error))?;
            }
            Some(first) => {
                if serde_json::from_str::<Title>(&first).ok() != Some(title) {
                    return Err(failed(
                        &"the journal belongs to another build or to other options: remove it",
                    ));
                }
                // An incomplete line belongs to a world that must run again.
                let done = lines.filter_map(|line| serde_json::from_str::<Line>(&line).ok());
                known.extend(done.map(|line| (line.seed, line.summary)));
            }
        }
        Ok(Self { path: path.to_owned(), file: Mutex::new(file), known })
    }

    /// Returns the worlds that were finished when the journal was opened.
    pub(super) fn known(&self) -> impl Iterator<Item = (&u64, &Summary)> {
        self.known.iter()
    }

    /// Records a finished world.
    pub(super) fn note(&self, seed: u64, summary: &Summary) -> Result<(), String> {
        let line = Line { seed, summary: summary.clone() };
        let line = serde_json::to_string(&line).map_err(|error| error.to_string())?;
        let mut file = lock(&self.file);
        writeln!(file, "{line}").map_err(|error| format!("`{}`: {error}", self.path.display()))
    }
}

fn program() -> std::io::Result<String> {
    Ok(FixedBytes(sha256(&std::fs::read(std::env::current_exe()?)?)).to_string())
}
