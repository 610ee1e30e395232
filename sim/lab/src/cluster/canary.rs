//! Markers that stand for a person's data, and the search for them in whatever a region holds: in every
//! form in which a careless program could have kept them (I-D1).

use std::{
    collections::{BTreeSet, HashMap},
    io::{self, Read as _},
    path::Path,
    process::Command,
};

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA512, digest};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use flate2::read::{GzDecoder, ZlibDecoder};

/// Bytes by which a form is looked up; none is shorter.
const HEAD: usize = 6;
/// Most that is unpacked from one place.
const UNPACKED_MAX: u64 = 1024 * 1024;

/// Where a marker was found, and how it was written there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hit {
    /// The marker as the test gave it.
    pub marker: String,
    /// The encoding, such as `base64` or `hash in hex`.
    pub form: &'static str,
    /// A path, or the name that the test gave to the bytes.
    pub place: String,
}

/// Finds markers.
pub struct Canary {
    /// Forms in which case matters, and those in which it does not, by their first bytes.
    exact: HashMap<[u8; HEAD], Vec<Form>>,
    folded: HashMap<[u8; HEAD], Vec<Form>>,
}

struct Form {
    bytes: Vec<u8>,
    marker: String,
    name: &'static str,
}

impl Canary {
    /// Computes all forms of the markers, each of which has at least six bytes.
    pub fn new<'m>(markers: impl IntoIterator<Item = &'m str>) -> Self {
        let mut canary = Self { exact: HashMap::new(), folded: HashMap::new() };
        for marker in markers {
            canary.fold(marker, "plain", marker.as_bytes());
            for text in [marker.to_owned(), marker.to_lowercase(), marker.to_uppercase()] {
                canary.add(marker, &text);
            }
        }
        canary
    }

    fn add(&mut self, marker: &str, text: &str) {
        let bytes = text.as_bytes();
        let each = |write: fn(u8) -> String| bytes.iter().map(|b| write(*b)).collect::<String>();
        self.fold(marker, "hex", hex::encode(bytes).as_bytes());
        self.fold(marker, "percent", each(|b| format!("%{b:02x}")).as_bytes());
        self.fold(marker, "JSON escapes", each(|b| format!("\\u00{b:02x}")).as_bytes());
        self.fold(marker, "UTF-16", &bytes.iter().flat_map(|b| [*b, 0]).collect::<Vec<u8>>());
        for offset in 0..3 {
            let shifted = [&[0; 3][..offset], bytes].concat();
            // Characters that also hold bits of what stands before or behind are left out.
            let from = (offset * 8).div_ceil(6);
            let to = shifted.len() * 8 / 6;
            self.keep(marker, "base64", &STANDARD.encode(&shifted).as_bytes()[from..to]);
            let url = URL_SAFE_NO_PAD.encode(&shifted);
            self.keep(marker, "base64url", &url.as_bytes()[from..to]);
        }
        let digests = [&SHA1_FOR_LEGACY_USE_ONLY, &SHA256, &SHA512];
        let digests = digests.map(|algorithm| digest(algorithm, bytes).as_ref().to_vec());
        for hash in digests.into_iter().chain([md5(text)]) {
            self.keep(marker, "hash", &hash);
            self.fold(marker, "hash in hex", hex::encode(&hash).as_bytes());
            let whole = hash.len() * 8 / 6;
            self.keep(marker, "hash in base64", &STANDARD.encode(&hash).as_bytes()[..whole]);
            let url = URL_SAFE_NO_PAD.encode(&hash);
            self.keep(marker, "hash in base64url", &url.as_bytes()[..whole]);
        }
    }

    fn keep(&mut self, marker: &str, name: &'static str, bytes: &[u8]) {
        let form = Form { bytes: bytes.to_vec(), marker: marker.to_owned(), name };
        self.exact.entry(bytes[..HEAD].try_into().unwrap()).or_default().push(form);
    }

    fn fold(&mut self, marker: &str, name: &'static str, bytes: &[u8]) {
        let bytes = bytes.to_ascii_lowercase();
        let head = bytes[..HEAD].try_into().unwrap();
        let form = Form { bytes, marker: marker.to_owned(), name };
        self.folded.entry(head).or_default().push(form);
    }

    /// Every marker in some bytes, and in what is packed in them.
    pub fn search(&self, place: &str, bytes: &[u8]) -> BTreeSet<Hit> {
        let mut hits = self.found(place, bytes);
        for unpacked in unpacked(bytes) {
            hits.extend(self.found(&format!("{place}, unpacked"), &unpacked));
        }
        hits
    }

    /// Every marker in the files of a directory, and in their names.
    pub fn search_files(&self, directory: &Path) -> BTreeSet<Hit> {
        let mut hits = BTreeSet::new();
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let name = path.display().to_string();
            hits.extend(self.search("a file's name", name.as_bytes()));
            let Some(kind) = unless_renamed(path.symlink_metadata()) else { continue };
            if kind.is_dir() {
                hits.extend(self.search_files(&path));
            } else if kind.is_file()
                && let Some(bytes) = unless_renamed(std::fs::read(&path))
            {
                hits.extend(self.search(&name, &bytes));
            }
        }
        hits
    }

    fn found(&self, place: &str, bytes: &[u8]) -> BTreeSet<Hit> {
        let folded = bytes.to_ascii_lowercase();
        let mut hits = BTreeSet::new();
        for (text, forms) in [(bytes, &self.exact), (&folded[..], &self.folded)] {
            for (at, head) in text.windows(HEAD).enumerate() {
                let Some(forms) = forms.get(head) else { continue };
                let here = forms.iter().filter(|form| text[at..].starts_with(&form.bytes));
                hits.extend(here.map(|form| Hit {
                    marker: form.marker.clone(),
                    form: form.name,
                    place: place.to_owned(),
                }));
            }
        }
        hits
    }
}

/// What was found, unless the file has gone since its directory was read.
fn unless_renamed<T>(found: io::Result<T>) -> Option<T> {
    match found {
        // What a node has just finished writing has another name by now.
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        found => Some(found.unwrap()),
    }
}

/// What is compressed somewhere in these bytes.
fn unpacked(bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    for at in 0..bytes.len().saturating_sub(HEAD) {
        let packed = &bytes[at..];
        let mut text = Vec::new();
        // A stream that breaks off has a beginning all the same.
        let _ = match packed {
            [0x1f, 0x8b, 8, ..] => GzDecoder::new(packed).take(UNPACKED_MAX).read_to_end(&mut text),
            [0x78, 0x01 | 0x5e | 0x9c | 0xda, ..] => {
                ZlibDecoder::new(packed).take(UNPACKED_MAX).read_to_end(&mut text)
            }
            _ => continue,
        };
        if text.len() >= HEAD {
            found.push(text);
        }
    }
    found
}

/// The cryptographic library rightly has none.
fn md5(text: &str) -> Vec<u8> {
    let script = format!("printf %s '{text}' | md5sum");
    let output = Command::new("sh").args(["-c", &script]).output().unwrap();
    let line = String::from_utf8(output.stdout).unwrap();
    hex::decode(line.split(' ').next().unwrap()).unwrap()
}

#[test]
fn a_marker_is_found_in_every_form() {
    const MARKER: &str = "Zx7Canary-Ada.Lovelace";
    let canary = Canary::new([MARKER]);
    let bytes = MARKER.as_bytes();
    let mut packed = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::best());
    io::Write::write_all(&mut packed, &[b"something else, ", bytes].concat()).unwrap();
    let escaped: String = MARKER.chars().map(|c| format!("\\u{:04X}", u32::from(c))).collect();
    let forms: [(&str, Vec<u8>); 12] = [
        ("plain", MARKER.to_uppercase().into_bytes()),
        ("hex", hex::encode_upper(bytes).into_bytes()),
        ("percent", MARKER.bytes().map(|b| format!("%{b:02X}")).collect::<String>().into_bytes()),
        ("JSON escapes", escaped.into_bytes()),
        ("UTF-16", MARKER.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("base64", STANDARD.encode([b"a", bytes, b"b"].concat()).into_bytes()),
        ("base64url", URL_SAFE_NO_PAD.encode([b"ab", bytes, b"cde"].concat()).into_bytes()),
        ("hash", digest(&SHA256, bytes).as_ref().to_vec()),
        (
            "hash in hex",
            hex::encode(digest(&SHA512, MARKER.to_lowercase().as_bytes()).as_ref()).into(),
        ),
        ("hash in base64", STANDARD.encode(md5(MARKER)).into_bytes()),
        ("hash in base64url", URL_SAFE_NO_PAD.encode(digest(&SHA256, bytes)).into_bytes()),
        ("plain", packed.finish().unwrap()),
    ];
    for (form, written) in forms {
        let among = [&b"\0\x01 before "[..], &written, b" behind"].concat();
        let hits = canary.search("here", &among);
        assert!(hits.iter().any(|hit| hit.form == form), "{form}: {hits:?}");
    }
    assert_eq!(canary.search("here", b"Zx7Canary-Ada.Byron, and nothing of hers"), [].into());
}
