//! The layout of the diagram: the region at the top, and below it a box for each jurisdiction.
//!
//! Each box is a drawing of its own, so that a page can end between two of them. All texts have a monospaced
//! font, so the number of their characters gives their width.

use std::collections::BTreeMap;

use exequatur_core::region::Jurisdiction;
use exequatur_policy::flows::{Data, FlowState, Register, RegisterEntry};
use serde::Serialize;

use super::table::{distinct, receiver};

/// The characters that fit above an arrow, and into the box of a receiver.
const LABEL_CHARS: usize = 64;
const NAME_CHARS: usize = 40;
/// The table has what a longer label or name would say.
const LABEL_LINES: usize = 3;
const NAME_LINES: usize = 8;
/// More receivers of one jurisdiction continue in a further box.
const BOX_ARROWS: usize = 3;

/// Lengths in the units of the drawings, which are 1,000 wide.
const LINE: usize = 15;
const GAP: usize = 8;
const BOX_HEAD: usize = 30;

#[derive(Serialize)]
pub(super) struct Diagram {
    region: String,
    has_guarantees: bool,
    line_height: usize,
    boxes: Vec<JurisdictionBox>,
}

#[derive(Serialize)]
struct JurisdictionBox {
    name: String,
    /// The label of the boundary above it, if it is outside other guarantees than the previous box.
    boundary: Option<String>,
    /// True if every guarantee lets its claims go there.
    is_inside: bool,
    height: usize,
    /// The end of the line from which the arrows branch off.
    trunk: usize,
    arrows: Vec<Arrow>,
}

/// An arrow, and the receivers at its end.
#[derive(Serialize)]
struct Arrow {
    labels: Vec<String>,
    names: Vec<String>,
    is_open: bool,
    /// The top and the height of the receivers' box.
    top: usize,
    height: usize,
    y: usize,
}

/// The receivers of one jurisdiction, by their arrow: whether its flows have ended, and its labels.
type Receivers = BTreeMap<(bool, Vec<String>), Vec<String>>;

impl Diagram {
    pub(super) fn new(register: &Register<'_>, entries: &[&RegisterEntry]) -> Self {
        let compiled = register.compiled;
        let mut places = BTreeMap::<_, Vec<&RegisterEntry>>::new();
        for &entry in entries {
            let place = entry.flow.receiver.jurisdiction.as_ref();
            let numbered = compiled.guarantees.iter().zip(1_usize..);
            let left =
                numbered.filter(|(one, _)| !place.is_some_and(|place| one.outside.contains(place)));
            let left: Vec<usize> = left.map(|(_, number)| number).collect();
            let order = (left.len(), left, register.is_abroad(&entry.flow), place);
            places.entry(order).or_default().push(entry);
        }
        let mut boxes = Vec::new();
        let mut previous: Vec<usize> = Vec::new();
        for ((_, left, _, place), entries) in places {
            let mut boundary = (left != previous).then(|| describe_boundary(&left));
            let name = place.map_or("unknown jurisdiction", Jurisdiction::as_str);
            for arrows in Vec::from_iter(receivers(&entries)).chunks(BOX_ARROWS) {
                let mut next = JurisdictionBox::new(name, boundary.take(), left.is_empty());
                for ((has_ended, labels), names) in arrows {
                    next.add(labels, names, !has_ended);
                }
                boxes.push(next);
            }
            previous = left;
        }
        if let Some(last) = boxes.last_mut() {
            last.trunk = last.arrows.last().map_or(0, |arrow| arrow.y);
        }
        Self {
            region: format!("{} ({})", compiled.policy.region, compiled.policy.jurisdiction),
            has_guarantees: !compiled.guarantees.is_empty(),
            line_height: LINE,
            boxes,
        }
    }
}

impl JurisdictionBox {
    fn new(name: &str, boundary: Option<String>, is_inside: bool) -> Self {
        let name = name.to_owned();
        Self { name, boundary, is_inside, height: BOX_HEAD + GAP, trunk: 0, arrows: Vec::new() }
    }

    fn add(&mut self, labels: &[String], names: &[String], is_open: bool) {
        let labels: Vec<String> =
            labels.iter().flat_map(|label| wrap(label, LABEL_CHARS, LABEL_LINES)).collect();
        let names = wrap(&names.join(", "), NAME_CHARS, NAME_LINES);
        // The labels are above the arrow, which must end at the receivers' box.
        let above = labels.len() * LINE + GAP / 2;
        let height = (above + GAP).max(names.len() * LINE + GAP);
        let top = self.height - GAP;
        self.arrows.push(Arrow { labels, names, is_open, top, height, y: top + above });
        self.height += height + GAP;
        self.trunk = self.height;
    }
}

/// Returns the receivers of one jurisdiction. Those that get the same share an arrow, and the ended flows of a
/// receiver have another arrow than its open ones.
fn receivers(entries: &[&RegisterEntry]) -> Receivers {
    let mut ways = BTreeMap::<_, BTreeMap<_, Vec<String>>>::new();
    for RegisterEntry { flow, state } in entries {
        let paths = ways.entry((*state != FlowState::Open, receiver(flow))).or_default();
        paths.entry((flow.path, *state)).or_default().push(short_name(&flow.data));
    }
    let mut receivers = Receivers::new();
    for ((has_ended, name), paths) in ways {
        let labels = paths.into_iter().map(|((path, state), data)| {
            let mark = if has_ended { format!(" ({})", state.as_str()) } else { String::new() };
            format!("{}{mark}: {}", path.as_str(), distinct(data.into_iter()).join(", "))
        });
        receivers.entry((has_ended, labels.collect())).or_default().push(name.replace('`', ""));
    }
    receivers
}

fn short_name(data: &Data) -> String {
    let name = match data {
        Data::Claim(source) => {
            let claim = source.claim.as_ref().map_or(source.name.as_str(), |claim| claim.as_str());
            let derived = source.derivation.map(|kind| format!(" ({})", kind.as_str()));
            return format!("{claim}{}", derived.unwrap_or_default());
        }
        Data::GlobalToken => "every claim",
        Data::ProviderNotice => "logouts and events",
        Data::Pseudonym => "pseudonym",
        Data::Records => "audit records",
        Data::Digests => "digests",
        Data::Secrets => "rules and secrets",
    };
    name.to_owned()
}

fn describe_boundary(guarantees: &[usize]) -> String {
    let numbers: Vec<String> = guarantees.iter().map(ToString::to_string).collect();
    let noun = if numbers.len() == 1 { "guarantee" } else { "guarantees" };
    let label = format!("Below this line: outside {noun} {}", numbers.join(", "));
    wrap(&label, LABEL_CHARS + NAME_CHARS, 1).concat()
}

/// Breaks a text into at most `lines_max` lines of `width` characters, at spaces if it can. An ellipsis shows
/// that the rest is missing.
fn wrap(text: &str, width: usize, lines_max: usize) -> Vec<String> {
    let mut lines: Vec<Vec<char>> = Vec::new();
    for word in text.split_whitespace() {
        for piece in word.chars().collect::<Vec<_>>().chunks(width) {
            match lines.last_mut() {
                Some(line) if line.len() + piece.len() < width => {
                    line.push(' ');
                    line.extend(piece);
                }
                Some(_) | None => lines.push(piece.to_vec()),
            }
        }
    }
    if lines.len() > lines_max {
        lines.truncate(lines_max);
        if let Some(last) = lines.last_mut() {
            last.truncate(width - 1);
            last.push('…');
        }
    }
    lines.into_iter().map(String::from_iter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The height that a page of A4 has for a drawing, in its units.
    const PAGE: usize = 660;

    #[test]
    fn a_text_is_broken_at_spaces_or_else_within_a_word() {
        assert_eq!(wrap("eu-west, us-east, ap", 12, 3), ["eu-west,", "us-east, ap"]);
        assert_eq!(wrap("äbcdefghij", 4, 3), ["äbcd", "efgh", "ij"]);
        assert_eq!(wrap("abcdefghij", 4, 2), ["abcd", "efg…"]);
    }

    #[test]
    fn a_full_box_has_no_overlap_and_fits_on_a_page() {
        let names: Vec<String> = (0..30).map(|number| format!("{number:x>32}")).collect();
        let labels = vec!["/claim, ".repeat(100); 4];
        let mut full = JurisdictionBox::new("US", None, false);
        for _ in 0..BOX_ARROWS {
            full.add(&labels, &names, true);
        }
        let mut free = BOX_HEAD;
        for arrow in &full.arrows {
            assert!(arrow.top >= free);
            free = arrow.top + arrow.height;
            assert!(arrow.top + arrow.labels.len() * LINE <= arrow.y && arrow.y < free);
            assert!(arrow.names.len() * LINE < arrow.height);
            assert!(arrow.labels.iter().all(|line| line.chars().count() <= LABEL_CHARS));
            assert!(arrow.names.iter().all(|line| line.chars().count() <= NAME_CHARS));
        }
        assert!(free < full.height && full.height <= PAGE, "{}", full.height);
    }
}
