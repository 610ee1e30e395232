//! A property test that plays a writer of the database, on SQLite and on PostgreSQL.
//!
//! A case makes one to three [edits](attacker::Edit) of the audit tables, under a running node or before its
//! start. The node then works. In some cases the attacker puts the rows back, and the node works again.
//!
//! 1. The node never anchors, sends, archives, reports or deletes on the strength of a false record.
//! 2. A case is *noticed* if `audit verify` is not ok at its end, the node refuses to start or to record, it
//!    has recorded a loss of its log, or the alarm for false rows has fired. Otherwise no record is lost, and every
//!    reader has got the true public parts of all anchored records, and no changed personal part.
//!
//! The constraints of the schema stay in force. A case follows from its number, which a failure shows.

mod attacker;
mod database;
mod fixture;
mod node;
mod readers;
mod truth;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    panic::AssertUnwindSafe,
};

use exequatur_policy::config::OnLoss;
use exequatur_store::Head;
use futures_util::FutureExt as _;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use self::{
    attacker::{Attacker, Edit},
    database::{Column, Database, Engine, Tables},
    fixture::{Fixture, KEPT, OLD, OWN, binding},
    node::Node,
    truth::Truth,
};

/// How often an edit is drawn again if it does not apply, changes nothing, or breaks a constraint.
const ATTEMPTS: usize = 100;
/// The number of cases in which each kind of edit is the first one once.
const SHORT: u64 = 2 * Edit::ALL.len() as u64;

/// The course of one case.
#[derive(Debug, Default)]
struct Case {
    number: u64,
    restarts: bool,
    halts_on_loss: bool,
    is_undone: bool,
    /// The edits, each with the column at which it has aimed, if it has aimed at one.
    edits: Vec<(Edit, Option<Column>)>,
    /// The tables that differed from the fixture.
    tables: BTreeSet<String>,
    is_noticed: bool,
}

/// What the first edit of a case must be, so that no kind and no column is left to chance.
#[derive(Clone, Copy)]
enum Aim<'a> {
    Edit(Edit),
    Column(&'a Column),
    Any,
}

/// Runs cases, and returns them with the columns of the schema.
async fn play(engine: Engine, numbers: Range<u64>) -> (Vec<Case>, Vec<Column>) {
    let mut database = Box::pin(Database::create(engine, &[binding(OLD), binding(OWN)])).await;
    let fixture = Box::pin(Fixture::build(&mut database)).await;
    assert!(fixture.tables.values().all(|rows| !rows.is_empty()), "the fixture lacks a table");
    // The first columns of all tables come first, so that a few cases reach each table.
    let mut columns = database.columns.clone();
    columns.sort_by_cached_key(|column| {
        database
            .columns
            .iter()
            .filter(|other| other.table == column.table && *other < column)
            .count()
    });

    let mut untouched = Case::default();
    Box::pin(untouched.run(&mut database, &fixture, &columns, &[])).await;
    assert!(!untouched.is_noticed, "a case without an edit is noticed");

    let mut cases = Vec::new();
    for (index, number) in numbers.enumerate() {
        let mut aims = vec![if index.is_multiple_of(2) {
            Aim::Column(&columns[index / 2 % columns.len()])
        } else {
            Aim::Edit(Edit::ALL[index / 2 % Edit::ALL.len()])
        }];
        let mut draws = StdRng::seed_from_u64(!number);
        // Most edits are noticed, and the first one that is would hide the effect of the others.
        while aims.len() < 3 && draws.random_bool(0.35) {
            aims.push(Aim::Any);
        }
        let mut case = Case {
            number,
            restarts: draws.random_bool(0.5),
            halts_on_loss: draws.random_bool(0.5),
            is_undone: draws.random_bool(0.3),
            ..Case::default()
        };
        let running = Box::pin(case.run(&mut database, &fixture, &columns, &aims));
        let has_passed = AssertUnwindSafe(running).catch_unwind().await.is_ok();
        assert!(has_passed, "this case has failed as shown above: {case:#?}");
        cases.push(case);
    }
    database.remove().await;

    let edits: BTreeSet<Edit> =
        cases.iter().flat_map(|case| &case.edits).map(|(edit, _)| *edit).collect();
    assert_eq!(edits, BTreeSet::from(Edit::ALL));
    let tables: BTreeSet<&String> = cases.iter().flat_map(|case| &case.tables).collect();
    assert_eq!(tables, fixture.tables.keys().collect::<BTreeSet<_>>());
    let flags: [fn(&Case) -> bool; 2] = [|case| case.restarts, |case| case.is_undone];
    for flag in flags {
        let courses: BTreeSet<_> = cases.iter().map(|case| (flag(case), case.is_noticed)).collect();
        assert_eq!(courses.len(), 4, "an outcome has not occurred: {courses:?}");
    }
    (cases, columns)
}

impl Case {
    async fn run(
        &mut self,
        database: &mut Database,
        fixture: &Fixture,
        columns: &[Column],
        aims: &[Aim<'_>],
    ) {
        let found = database.read().await;
        database.change(&found, &fixture.tables).await.unwrap();
        let directory = tempfile::tempdir().unwrap();
        fixture.copy_files(directory.path());
        let mut truth = Truth { fixture, database, written: BTreeMap::new() };
        let on_loss = if self.halts_on_loss { OnLoss::Halt } else { OnLoss::Continue };

        let mut running = None;
        if !self.restarts {
            running = Some(Box::pin(Node::start(&truth, directory.path(), on_loss)).await.unwrap());
        }
        let before = truth.database.read().await;
        let mut after = before.clone();
        let mut attacker = Attacker { fixture, columns, draws: StdRng::seed_from_u64(self.number) };
        for aim in aims {
            after = self.edit(&mut attacker, *aim, &mut *truth.database, after).await;
        }
        self.tables.extend(before.keys().filter(|name| before[*name] != after[*name]).cloned());
        if self.restarts {
            running = Box::pin(Node::start(&truth, directory.path(), on_loss)).await;
        }
        let Some(mut node) = running else {
            self.is_noticed = true;
            return;
        };

        let reported = if attacker.draws.random_bool(0.7) { OWN } else { OLD };
        let mut undelivered = Box::pin(node.work(&mut truth, reported)).await;
        self.is_noticed = node.has_noticed();
        // A row that the node has added since may be in the way.
        self.is_undone = self.is_undone && truth.database.change(&after, &before).await.is_ok();
        if self.is_undone {
            undelivered = Box::pin(node.work(&mut truth, reported)).await;
        }
        let anchors = node.anchors();
        let store = node.opened.plain.as_ref();
        self.is_noticed =
            self.is_noticed || node.has_noticed() || !readers::verifies(store, &anchors).await;
        if !self.is_noticed {
            assert!(undelivered.is_empty(), "nothing was noticed, but {undelivered:#?}");
            assert!(anchors[&OWN].size > fixture.anchors()[&OWN].size, "nothing was anchored");
            let kept = fixture.tree(OWN, KEPT).map(Head::from);
            assert_eq!(truth.head(OWN, KEPT), kept, "records without an anchor were cut off");
            Box::pin(readers::assert_true(store, &anchors, &truth)).await;
        }
        node.stop().await;
    }

    /// Makes one edit, if the database accepts any, and returns the tables after it.
    async fn edit(
        &mut self,
        attacker: &mut Attacker<'_>,
        aim: Aim<'_>,
        database: &mut Database,
        before: Tables,
    ) -> Tables {
        let columns = attacker.columns;
        for _ in 0..ATTEMPTS {
            let any_column = &columns[attacker.index(columns.len()).unwrap()];
            let (edits, column): (&[Edit], &Column) = match &aim {
                Aim::Edit(edit) => (std::slice::from_ref(edit), any_column),
                Aim::Column(column) => (Edit::OF_COLUMNS.as_slice(), *column),
                Aim::Any => (Edit::ALL.as_slice(), any_column),
            };
            let edit = edits[attacker.index(edits.len()).unwrap()];
            let mut wanted = before.clone();
            if attacker.apply(edit, column, &mut wanted).is_none()
                || database.change(&before, &wanted).await.is_err()
            {
                continue;
            }
            let after = database.read().await;
            if after != before {
                self.edits.push((edit, Edit::OF_COLUMNS.contains(&edit).then(|| column.clone())));
                return after;
            }
        }
        before
    }
}

#[tokio::test]
async fn a_writer_of_sqlite_is_noticed_or_changes_nothing_that_is_read() {
    Box::pin(play(Engine::Sqlite, 1_000..1_000 + SHORT)).await;
}

#[tokio::test]
async fn a_writer_of_postgres_is_noticed_or_changes_nothing_that_is_read() {
    Box::pin(play(Engine::Postgres, 2_000..2_000 + SHORT)).await;
}

/// The 1,000 cases, in parts that can run side by side.
mod long {
    use std::ops::Range;

    use super::{Engine, play};

    async fn play_all_columns(engine: Engine, numbers: Range<u64>) {
        let (cases, mut columns) = Box::pin(play(engine, numbers)).await;
        for (_, aim) in cases.iter().flat_map(|case| &case.edits) {
            columns.retain(|column| Some(column) != aim.as_ref());
        }
        let untouched: Vec<String> =
            columns.iter().map(|column| format!("{}.{}", column.table, column.name)).collect();
        // A constraint allows only one value there.
        assert_eq!(untouched, ["audit_tile.records"]);
    }

    #[tokio::test]
    async fn cases_0_to_199_on_sqlite() {
        play_all_columns(Engine::Sqlite, 0..200).await;
    }

    #[tokio::test]
    async fn cases_200_to_399_on_sqlite() {
        play_all_columns(Engine::Sqlite, 200..400).await;
    }

    #[tokio::test]
    async fn cases_400_to_599_on_sqlite() {
        play_all_columns(Engine::Sqlite, 400..600).await;
    }

    #[tokio::test]
    async fn cases_600_to_799_on_postgres() {
        play_all_columns(Engine::Postgres, 600..800).await;
    }

    #[tokio::test]
    async fn cases_800_to_999_on_postgres() {
        play_all_columns(Engine::Postgres, 800..1_000).await;
    }
}
