//! The geometry of the drawing on the status page: a column of regions, with arrows for stand-ins on
//! its left and for borders on its right. A column stays readable on a phone, however long it is.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::model::Overview;

/// The left edge, the width and the height of a region's box.
const LEFT: usize = 44;
const WIDTH: usize = 272;
const HEIGHT: usize = 52;
/// With more regions, the boxes are closer.
const SPACED_MAX: usize = 6;

#[derive(Serialize)]
pub(super) struct Drawing {
    width: usize,
    height: usize,
    left: usize,
    box_width: usize,
    box_height: usize,
    /// The distance from the top of one box to that of the next.
    step: usize,
    arrows: Vec<Arrow>,
}

#[derive(Serialize)]
struct Arrow {
    /// `border`, `stand-in`, or `serving` for a stand-in that serves now.
    kind: &'static str,
    /// The data of an SVG path.
    path: String,
}

impl Drawing {
    pub(super) fn new(overview: &Overview) -> Self {
        let regions = &overview.regions;
        let step = HEIGHT + if regions.len() > SPACED_MAX { 6 } else { 26 };
        let open = overview.borders.iter().filter(|border| border.closed.is_none());
        let borders = open.map(|border| ("border", &border.from, &border.to));
        let stand_ins = regions.iter().flat_map(|home| {
            home.stand_ins.iter().map(move |other| {
                let serves = home.served_by.as_ref() == Some(other);
                (if serves { "serving" } else { "stand-in" }, &home.region, other)
            })
        });
        let row = |name: &String| regions.iter().position(|region| region.region == *name);
        let arrows = borders.chain(stand_ins).collect::<BTreeSet<_>>().into_iter();
        let arrows = arrows.filter_map(|(kind, from, to)| {
            let from = row(from)?;
            let to = row(to)?;
            let (x, side) = if kind == "border" { (LEFT + WIDTH, 1) } else { (LEFT, -1) };
            // All borders touch one region, so their arrows share a lane in each direction.
            let lane = if kind == "border" { usize::from(from > to) * 2 } else { from % 4 };
            let out = side * (18 + 7 * lane).cast_signed();
            // An arrow leaves below the middle and arrives above it, so opposite ones do not meet.
            let start = from * step + HEIGHT * 2 / 3;
            let end = to * step + HEIGHT / 3;
            Some(Arrow { kind, path: format!("M{x} {start}h{out}V{end}H{x}") })
        });
        Self {
            width: WIDTH + 2 * LEFT,
            height: regions.len().saturating_sub(1) * step + HEIGHT,
            left: LEFT,
            box_width: WIDTH,
            box_height: HEIGHT,
            step,
            arrows: arrows.collect(),
        }
    }
}
