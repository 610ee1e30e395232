//! The regions that worlds use: their names, and how far they are from each other.

use std::time::Duration;

/// The name, jurisdiction and location of a region.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Site {
    /// The name of the region.
    pub(crate) name: &'static str,
    /// The names of its machines. The first one has the name of the region.
    pub(crate) machines: [&'static str; 3],
    pub(super) jurisdiction: &'static str,
    /// Latitude and longitude in degrees.
    place: (f64, f64),
}

impl Site {
    /// Returns `iss` of the region's tokens.
    pub(crate) fn issuer(&self) -> String {
        format!("https://{}.id.example", self.name)
    }
}

macro_rules! site {
    ($name:literal, $jurisdiction:literal, $place:expr) => {
        Site {
            name: $name,
            machines: [$name, concat!($name, "-2"), concat!($name, "-3")],
            jurisdiction: $jurisdiction,
            place: $place,
        }
    };
}

/// The regions, in the order in which worlds use them.
pub(crate) const SITES: [Site; 30] = [
    site!("eu-central", "EU", (50.1, 8.7)),
    site!("us-east", "US", (39.0, -77.5)),
    site!("ap-southeast", "SG", (1.35, 103.8)),
    site!("sa-east", "BR", (-23.5, -46.6)),
    site!("ap-northeast", "JP", (35.7, 139.7)),
    site!("ca-central", "CA", (45.5, -73.6)),
    site!("ap-south", "IN", (19.1, 72.9)),
    site!("eu-west", "IE", (53.3, -6.3)),
    site!("eu-north", "SE", (59.3, 18.1)),
    site!("eu-south", "IT", (45.5, 9.2)),
    site!("uk-south", "GB", (51.5, -0.1)),
    site!("eu-paris", "FR", (48.9, 2.4)),
    site!("us-west", "US", (45.8, -119.7)),
    site!("us-central", "US", (41.3, -95.9)),
    site!("us-south", "US", (29.4, -98.5)),
    site!("au-east", "AU", (-33.9, 151.2)),
    site!("au-south", "AU", (-37.8, 145.0)),
    site!("kr-central", "KR", (37.6, 127.0)),
    site!("jp-west", "JP", (34.7, 135.5)),
    site!("hk-central", "HK", (22.3, 114.2)),
    site!("id-central", "ID", (-6.2, 106.8)),
    site!("af-south", "ZA", (-33.9, 18.4)),
    site!("me-south", "BH", (26.1, 50.5)),
    site!("me-central", "AE", (24.5, 54.4)),
    site!("il-central", "IL", (32.1, 34.8)),
    site!("ch-north", "CH", (47.4, 8.5)),
    site!("es-central", "ES", (40.4, -3.7)),
    site!("pl-central", "PL", (52.2, 21.0)),
    site!("ca-west", "CA", (51.0, -114.1)),
    site!("in-south", "IN", (17.4, 78.5)),
];

/// The regions of a world with guarantees, which needs two in one jurisdiction.
const SITES_WITH_NEIGHBOUR: [Site; 3] = [
    site!("eu-central", "EU", (50.1, 8.7)),
    site!("us-east", "US", (39.0, -77.5)),
    site!("eu-west", "EU", (53.3, -6.3)),
];

/// Returns the regions in the order in which a world uses them. Distances follow from that order alone.
pub(super) const fn sites(has_guarantees: bool) -> &'static [Site] {
    if has_guarantees { &SITES_WITH_NEIGHBOUR } else { &SITES }
}

/// Round-trip times between the first seven regions, in milliseconds. They are similar to those
/// between cloud regions at these locations.
const ROUND_TRIPS: [[u64; 7]; 7] = [
    [0, 92, 160, 204, 226, 100, 122],
    [92, 0, 216, 114, 148, 16, 194],
    [160, 216, 0, 326, 68, 210, 58],
    [204, 114, 326, 0, 256, 124, 302],
    [226, 148, 68, 256, 0, 142, 126],
    [100, 16, 210, 124, 142, 0, 192],
    [122, 194, 58, 302, 126, 192, 0],
];

/// The speed of light in glass fibre, in kilometres per millisecond. `DETOUR` is the length of
/// cables relative to the distance on the earth's surface, and `ROUTERS_MS` the delay by routers in
/// a round trip.
const GLASS: f64 = 200.0;
const DETOUR: f64 = 1.35;
const ROUTERS_MS: f64 = 4.0;
/// The radius of the earth, in kilometres.
const RADIUS: f64 = 6_371.0;

/// Returns half the round-trip time between two regions, in milliseconds, from the table or from
/// their distance. Two machines of one region are a millisecond apart.
pub(crate) fn one_way_ms(a: usize, b: usize) -> u64 {
    if a == b {
        return 1;
    }
    let known = ROUND_TRIPS.get(a).and_then(|row| row.get(b)).copied();
    let (Some(from), Some(to)) = (SITES.get(a), SITES.get(b)) else { return 0 };
    known.unwrap_or_else(|| round_trip_ms(from.place, to.place)) / 2
}

/// Computes a round-trip time from the distance on the earth's surface (haversine formula).
fn round_trip_ms(from: (f64, f64), to: (f64, f64)) -> u64 {
    let a = from.0.to_radians();
    let b = to.0.to_radians();
    let half = |x: f64| (x / 2.0).sin().powi(2);
    let across = half(b - a) + a.cos() * b.cos() * half((to.1 - from.1).to_radians());
    let way = 2.0 * RADIUS * across.sqrt().asin();
    let there_and_back = (2.0 * way * DETOUR / GLASS + ROUTERS_MS) / 1_000.0;
    let millis = Duration::from_secs_f64(there_and_back).as_millis();
    u64::try_from(millis).unwrap_or(u64::MAX)
}

/// Returns whether `region` may introspect tokens of the region `home`. A token can name four other
/// regions.
pub(crate) const fn may_judge(region: usize, home: usize, regions: usize) -> bool {
    (region + regions - home) % regions <= 4
}

/// Returns the region that users of `region` may enter.
pub(crate) const fn neighbour(region: usize, regions: usize) -> usize {
    (region + 1) % regions
}
