//! Finds the faults that are needed to reproduce a violation.

use super::{Changes, Pace, one};
use crate::world::Kind;

/// Arguments of `shrink`.
#[derive(Debug, clap::Args)]
pub(crate) struct Shrink {
    /// Seed of the world.
    #[arg(long, value_name = "N")]
    seed: u64,
    #[command(flatten)]
    pace: Pace,
    /// Inject this defect into every node. `exequatur-sim mutants --list` lists them.
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
    /// Kind of the world.
    #[arg(long = "world", value_name = "KIND", value_enum, default_value_t = Kind::Faults)]
    kind: Kind,
}

impl Shrink {
    /// Omits one fault after the other, and restores it if the invariant then holds.
    pub(crate) fn run(&self) -> Result<(), String> {
        let mutant = self.mutant.clone();
        let kind = self.kind;
        let mut changes = Changes { mutant, kind, ..Changes::default() };
        let first = one(self.seed, &self.pace, &changes)?;
        let Some(found) = first.violations.first() else {
            return Err(format!("the world of seed {} violates no invariant", self.seed));
        };
        let faults = usize::try_from(first.faults.values().sum::<u64>()).unwrap_or_default();
        for place in (0..faults).rev() {
            let mut fewer = changes.clone();
            fewer.without.push(place);
            let again = one(self.seed, &self.pace, &fewer)?;
            let same = again.violations.iter().any(|other| other.invariant == found.invariant);
            eprintln!("fault {place} is {}", if same { "not needed" } else { "needed" });
            if same {
                changes = fewer;
            }
        }
        let left = faults - changes.without.len();
        println!("{left} of {faults} faults are needed for {}:", found.invariant);
        let options = changes.options().join(" ");
        let seed = self.seed;
        let seconds = self.pace.seconds;
        println!("exequatur-sim replay --seed {seed} --seconds {seconds} {options}");
        Ok(())
    }
}
