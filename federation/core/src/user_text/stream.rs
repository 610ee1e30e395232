//! Decodes a text that is too long to be held whole.

use std::io::{self, BufRead, Read};

use encoding_rs::{Decoder, UTF_8};
use zeroize::Zeroizing;

const BUFFER_BYTES: usize = 8 * 1024;

/// Gives its input as UTF-8, without a byte order mark. Malformed bytes become U+FFFD, so that the reader
/// can name their line.
pub struct DecodedStream<R> {
    input: R,
    /// `None` after the end of the input.
    decoder: Option<Decoder>,
    decoded: Zeroizing<Vec<u8>>,
    unread: std::ops::Range<usize>,
}

impl<R: BufRead> DecodedStream<R> {
    /// Begins at the start of a file, whose byte order mark selects the encoding.
    pub fn new(input: R) -> Self {
        let decoded = Zeroizing::new(vec![0; BUFFER_BYTES]);
        Self { input, decoder: Some(UTF_8.new_decoder()), decoded, unread: 0..0 }
    }
}

impl<R: BufRead> BufRead for DecodedStream<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.unread.is_empty()
            && let Some(decoder) = &mut self.decoder
        {
            let bytes = self.input.fill_buf()?;
            let is_last = bytes.is_empty();
            let (_, read, written, _) = decoder.decode_to_utf8(bytes, &mut self.decoded, is_last);
            self.input.consume(read);
            self.unread = 0..written;
            if is_last {
                self.decoder = None;
            }
        }
        Ok(self.decoded.get(self.unread.clone()).unwrap_or_default())
    }

    fn consume(&mut self, amount: usize) {
        self.unread.start = self.unread.start.saturating_add(amount);
    }
}

impl<R: BufRead> Read for DecodedStream<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_character_may_arrive_in_pieces() {
        let text = "aä€𝄞\n".repeat(2_000);
        let marked = format!("\u{feff}{text}");
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), marked.as_bytes(), &wide] {
            for piece in [1, 100_000] {
                let stream = DecodedStream::new(io::BufReader::with_capacity(piece, bytes));
                assert_eq!(io::read_to_string(stream).unwrap(), text);
            }
        }
        assert_eq!(io::read_to_string(DecodedStream::new(&b"a\xc3"[..])).unwrap(), "a\u{fffd}");
    }
}
