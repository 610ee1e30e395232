//! Reads an HTTP/1.1 response with as little work as is safe: the status and the length of the body
//! (RFC 9112 sections 4 and 6.3). The load generator must need less time than the server that it
//! measures.

/// Maximum length of a header, in bytes. The node's headers have about 300 bytes.
const HEAD_BYTES_MAX: usize = 8 * 1024;
/// Maximum length of a body, in bytes. A token has about 1,200 bytes.
pub const BODY_BYTES_MAX: usize = 64 * 1024;

/// The fields of a response header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseHeader {
    /// The three digits of the status line.
    pub status: u16,
    /// The length of the header, including its empty line.
    pub bytes: usize,
    /// The value of `Content-Length`, which is at most [`BODY_BYTES_MAX`].
    pub body_bytes: usize,
}

/// The reason why a response cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResponseError {
    /// The server speaks another protocol, or the status is not a number.
    #[error("the response does not begin with an HTTP/1.1 status line")]
    StatusLine,
    /// The length of the body is unknown. Chunked responses are not supported.
    #[error("the response has no valid `Content-Length`")]
    ContentLength,
    /// The header or the body is longer than its limit.
    #[error("the response head exceeds {HEAD_BYTES_MAX} bytes, or its body {BODY_BYTES_MAX} bytes")]
    TooLarge,
}

/// Reads the header at the beginning of `received`. Returns `None` if the header is incomplete.
pub fn head(received: &[u8]) -> Result<Option<ResponseHeader>, ResponseError> {
    let Some(end) = received.windows(4).position(|four| four == b"\r\n\r\n") else {
        return if received.len() > HEAD_BYTES_MAX {
            Err(ResponseError::TooLarge)
        } else {
            Ok(None)
        };
    };
    let lines = received.get(..end).unwrap_or_default();
    let status = lines
        .strip_prefix(b"HTTP/1.1 ")
        .and_then(|rest| rest.get(..3))
        .and_then(number)
        .and_then(|status| u16::try_from(status).ok())
        .ok_or(ResponseError::StatusLine)?;
    let body_bytes = lines
        .split(|byte| *byte == b'\n')
        .find_map(content_length)
        .and_then(number)
        // RFC 9110 section 8.6 forbids the header in this response.
        .or((status == 204).then_some(0))
        .ok_or(ResponseError::ContentLength)?;
    if body_bytes > BODY_BYTES_MAX {
        return Err(ResponseError::TooLarge);
    }
    Ok(Some(ResponseHeader { status, bytes: end + 4, body_bytes }))
}

fn content_length(line: &[u8]) -> Option<&[u8]> {
    const NAME: &[u8] = b"content-length:";
    let name = line.get(..NAME.len())?;
    name.eq_ignore_ascii_case(NAME).then(|| line.get(NAME.len()..).unwrap_or_default())
}

fn number(text: &[u8]) -> Option<usize> {
    std::str::from_utf8(text).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANSWER: &[u8] =
        b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nContent-LENGTH:  4 \r\n\r\n{\"a\"";

    #[test]
    fn status_and_lengths_are_read() {
        let read = head(ANSWER).unwrap().unwrap();
        assert_eq!((read.status, read.body_bytes), (200, 4));
        assert_eq!(&ANSWER[read.bytes..], b"{\"a\"");
    }

    #[test]
    fn a_head_that_has_not_arrived_yet_is_waited_for() {
        let complete = ANSWER.len() - 4;
        for received in 0..complete {
            assert_eq!(head(&ANSWER[..received]), Ok(None), "{received}");
        }
        assert!(head(&ANSWER[..complete]).unwrap().is_some());
    }

    #[test]
    fn response_that_cannot_be_delimited_is_refused() {
        use ResponseError::{ContentLength, StatusLine, TooLarge};
        for (answer, fault) in [
            ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n", ContentLength),
            ("HTTP/1.1 200 OK\r\ncontent-length: four\r\n\r\n", ContentLength),
            ("HTTP/1.1 200 OK\r\ncontent-length: -4\r\n\r\n", ContentLength),
            ("HTTP/1.1 2x0 OK\r\ncontent-length: 4\r\n\r\n", StatusLine),
            ("HTTP/2 200\r\ncontent-length: 4\r\n\r\n", StatusLine),
            ("\r\n\r\n", StatusLine),
            ("HTTP/1.1 200 OK\r\ncontent-length: 100000\r\n\r\n", TooLarge),
        ] {
            assert_eq!(head(answer.as_bytes()), Err(fault), "{answer}");
        }
        assert_eq!(head(&[b'x'; HEAD_BYTES_MAX + 1]), Err(TooLarge));
    }
}
