//! Makes the records of a large log from one record of a real node. This module does no I/O.

use std::ops::Range;

use exequatur_audit::{Salts, SealedRecord, TILE_WIDTH, seal};
use exequatur_core::time::UnixTime;
use exequatur_issuance::audit::PersonalKeys;
use exequatur_lab::{LabError, provider::subject_prefix};
use exequatur_store::{LogId, format};
use exequatur_verify::jose::base64url;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::Value;

/// The number of records of the person who is searched.
pub(super) const PERSONS_RECORDS: u64 = 100;
/// The tokens a second with which the records arrive that are not packed.
const RATE: u64 = 4_000;
/// The sizes of batches: those between the 10th and the 90th percentile of a node with 64 busy clients.
const BATCH: Range<u64> = 8..65;
/// The seconds by which the oldest record is younger than its period, so that it outlasts a run.
const MARGIN: u64 = 6 * 3_600;
/// The members of a token's record that differ in each record, besides its times and `token_id`.
const RANDOM_MEMBERS: [&str; 3] = ["request_id", "signing_input_sha256", "parent_sha256"];

/// The size of a log.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    /// The number of records that are added.
    pub(super) records: u32,
    /// The number of the last ones that are not packed. It is less than `records` by two tiles or more.
    pub(super) unpacked: u32,
    /// The number of persons, who is searched included. It is at least 2.
    pub(super) people: u32,
    /// The age of the oldest record in days.
    pub(super) days: u32,
}

/// The numbers and the times of the new records.
pub(super) struct Timeline {
    /// Their numbers in the log.
    pub(super) records: Range<u64>,
    /// The first record of the first tile that is not packed.
    pub(super) unpacked_from: u64,
    oldest: u64,
    newest: u64,
}

/// The columns of a segment or a tile that do not depend on the tree before it.
pub(super) struct Row {
    pub(super) leaves: Vec<[u8; 32]>,
    pub(super) entries: Vec<u8>,
    pub(super) times: Vec<u8>,
    pub(super) personal: Vec<u8>,
    /// The `token_id` of each record of the person who is searched.
    pub(super) searched: Vec<String>,
}

/// Makes rows. Several threads can use it at once, and a row does not depend on their order.
pub(super) struct RowMaker {
    pub(super) log: LogId,
    pub(super) timeline: Timeline,
    pattern: Pattern,
    /// The personal part of each person, before its encryption. The first person is searched.
    persons: Vec<String>,
    keys: PersonalKeys,
}

/// The public part of a real record, with the places of the values that differ.
struct Pattern {
    json: String,
    at: Range<usize>,
    expires: Range<usize>,
    /// The lifetime of the token in seconds.
    lifetime: u64,
    token_id: Range<usize>,
    random: Vec<Range<usize>>,
}

/// Returns a person's id at the provider. Person 0 is searched. No user of the real provider has such an id.
pub(super) fn person_id(region: &str, number: u32) -> String {
    format!("{}-9000-{number:012x}", subject_prefix(region))
}

impl Timeline {
    /// Places the records after the `first` ones of a log, the last one at `now`.
    pub(super) fn new(shape: Shape, first: u64, now: UnixTime) -> Self {
        let end = first + u64::from(shape.records);
        Self {
            records: first..end,
            unpacked_from: (end - u64::from(shape.unpacked)) / TILE_WIDTH * TILE_WIDTH,
            oldest: now.seconds() - u64::from(shape.days) * 86_400 + MARGIN,
            newest: now.seconds(),
        }
    }

    /// Returns the time of a record in seconds since 1970. Packed records are spread evenly over the days.
    pub(super) fn time(&self, seq: u64) -> u64 {
        let Range { start, end } = self.records;
        let at_full_rate = |seq: u64| self.newest - (end - seq) / RATE;
        if seq >= self.unpacked_from {
            return at_full_rate(seq);
        }
        let seconds = at_full_rate(self.unpacked_from).saturating_sub(self.oldest);
        self.oldest + seconds * (seq - start) / (self.unpacked_from - start)
    }

    /// Returns whether a record is of the person who is searched. These are spread evenly over the log.
    fn is_searched(&self, seq: u64) -> bool {
        let Range { start, end } = self.records;
        let step = (end - start) / PERSONS_RECORDS;
        (seq - start) % step == step / 2 && (seq - start) / step < PERSONS_RECORDS
    }
}

impl RowMaker {
    /// Takes the form of all records from `real`, the record of a token that `keys` have encrypted.
    ///
    /// # Errors
    /// That record lacks a member of a token's record, or cannot be decrypted.
    pub(super) fn new(
        log: LogId,
        timeline: Timeline,
        real: &SealedRecord,
        keys: PersonalKeys,
        person_ids: impl Iterator<Item = String>,
    ) -> Result<Self, LabError> {
        let part = real.personal.as_ref().ok_or("the record of a token has no personal part")?;
        let personal = String::from_utf8(keys.open_stored(&real.salt, &part.bytes)?.to_vec())?;
        let members: Value = serde_json::from_str(&personal)?;
        let text = |name: &str| {
            let found = members.get(name).and_then(Value::as_str);
            found.ok_or_else(|| format!("the personal part of a token's record has no `{name}`"))
        };
        let subject = text("subject")?;
        let pseudonym = text("regional_subject")?;
        // The seed of a tile is the number of its first record.
        let mut random = SmallRng::seed_from_u64(u64::MAX);
        let persons = person_ids.map(|id| {
            personal
                .replace(subject, &id)
                .replace(pseudonym, &random_text(&mut random, pseudonym.len()))
        });
        Ok(Self {
            log,
            timeline,
            pattern: Pattern::new(str::from_utf8(&real.record)?)?,
            persons: persons.collect(),
            keys,
        })
    }

    /// Returns the rows with these records of one tile: the packed tile, or one segment for each batch.
    pub(super) fn rows(&self, records: Range<u64>, is_packed: bool) -> Result<Vec<Row>, LabError> {
        let mut random = SmallRng::seed_from_u64(records.start);
        let mut rows = Vec::new();
        let mut start = records.start;
        while start < records.end {
            let count = if is_packed { TILE_WIDTH } else { random.random_range(BATCH) };
            let end = records.end.min(start + count);
            rows.push(self.row(start..end, &mut random)?);
            start = end;
        }
        Ok(rows)
    }

    fn row(&self, numbers: Range<u64>, random: &mut SmallRng) -> Result<Row, LabError> {
        let mut records = Vec::new();
        let mut times = Vec::new();
        let mut searched = Vec::new();
        for seq in numbers {
            let at = self.timeline.time(seq);
            let (json, token_id) = self.pattern.vary(at, random);
            let number = if self.timeline.is_searched(seq) {
                searched.push(token_id);
                0
            } else {
                random.random_range(1..self.persons.len())
            };
            let person = self.persons.get(number).ok_or("the log has no persons")?;
            let salts = Salts { record: random.random(), personal: random.random() };
            let nonce = salts.personal.first_chunk().ok_or("a nonce is longer than a salt")?;
            let part = self.keys.seal_stored(&salts.record, *nonce, person.as_bytes())?;
            records.push(seal(json.into_bytes(), Some(part), &salts));
            times.push(UnixTime::from_seconds(at));
        }
        let entries = format::write_entries(&records.iter().collect::<Vec<_>>());
        let parts: Vec<_> = records.iter().map(|record| record.personal.as_ref()).collect();
        Ok(Row {
            leaves: records.iter().map(|record| record.leaf).collect(),
            entries: entries.ok_or("a record is too long for a row")?,
            times: format::write_times(&times),
            personal: format::write_personal(&parts).ok_or("a part is too long for a row")?,
            searched,
        })
    }
}

impl Pattern {
    fn new(json: &str) -> Result<Self, LabError> {
        let members: Value = serde_json::from_str(json)?;
        let lacks = |name: &str| format!("the record of a token has no `{name}`");
        let place = |name: &str| -> Result<Range<usize>, String> {
            let value = members.get(name).ok_or_else(|| lacks(name))?;
            let member = format!("\"{name}\":{value}");
            let end = json.find(&member).ok_or_else(|| lacks(name))? + member.len();
            let quote = usize::from(value.is_string());
            Ok(end - value.to_string().len() + quote..end - quote)
        };
        let time =
            |name: &str| members.get(name).and_then(Value::as_u64).ok_or_else(|| lacks(name));
        Ok(Self {
            json: json.to_owned(),
            at: place("at")?,
            expires: place("expires")?,
            lifetime: time("expires")?.saturating_sub(time("at")?),
            token_id: place("token_id")?,
            random: RANDOM_MEMBERS.into_iter().map(place).collect::<Result<_, _>>()?,
        })
    }

    /// Returns another record and its `token_id`. No value changes its length: times have ten digits.
    fn vary(&self, at: u64, random: &mut SmallRng) -> (String, String) {
        let mut json = self.json.clone();
        json.replace_range(self.at.clone(), &at.to_string());
        json.replace_range(self.expires.clone(), &(at + self.lifetime).to_string());
        for place in &self.random {
            json.replace_range(place.clone(), &random_text(random, place.len()));
        }
        let token_id = random_text(random, self.token_id.len());
        json.replace_range(self.token_id.clone(), &token_id);
        (json, token_id)
    }
}

/// Returns random characters of base64url.
fn random_text(random: &mut SmallRng, length: usize) -> String {
    let mut text = String::new();
    while text.len() < length {
        text.push_str(&base64url(&random.random::<[u8; 24]>()));
    }
    text.truncate(length);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_rise_within_the_days_and_the_person_has_a_hundred_records() {
        let now = UnixTime::from_seconds(1_800_000_000);
        let shape = Shape { records: 20_199, unpacked: 8_000, people: 10, days: 400 };
        let timeline = Timeline::new(shape, 7, now);
        let times: Vec<u64> = timeline.records.clone().map(|seq| timeline.time(seq)).collect();
        assert!(times.is_sorted());
        assert_eq!(times[0], now.seconds() - 400 * 86_400 + MARGIN);
        assert_eq!(times.last(), Some(&now.seconds()));
        assert_eq!(timeline.unpacked_from, 47 * TILE_WIDTH);
        assert_eq!(timeline.time(timeline.unpacked_from), now.seconds() - 2);
        let searched = timeline.records.clone().filter(|seq| timeline.is_searched(*seq));
        assert_eq!(searched.count(), 100);
    }

    #[test]
    fn a_record_differs_from_its_pattern_only_in_times_and_ids() {
        let real = r#"{"at":1800000000,"request_id":"AAAAAAAA","token_id":"BBBBBBBB","client":"bench","signing_input_sha256":"CCCCCCCC","parent_sha256":"DDDDDDDD","expires":1800000030}"#;
        let pattern = Pattern::new(real).unwrap();
        let (json, token_id) = pattern.vary(1_700_000_000, &mut SmallRng::seed_from_u64(1));
        assert_eq!(json.len(), real.len());
        let real: Value = serde_json::from_str(real).unwrap();
        let varied: Value = serde_json::from_str(&json).unwrap();
        assert_eq!(varied["at"], 1_700_000_000);
        assert_eq!(varied["expires"], 1_700_000_030);
        assert_eq!(varied["client"], "bench");
        assert_eq!(varied["token_id"], token_id);
        for name in RANDOM_MEMBERS.into_iter().chain(["token_id"]) {
            assert_ne!(varied[name], real[name]);
        }
    }
}
