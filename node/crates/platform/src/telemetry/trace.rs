//! The trace of a request (W3C Trace Context). The node writes the trace id to its log, and sends
//! the header with the requests that it makes for the same client.
//!
//! Unless a request is [recorded](super::spans), the header stays as it was received, and the next
//! server's spans belong to the client's. `tracestate` and `baggage` are neither read nor sent,
//! because they may contain data about a person.

use http::{HeaderMap, HeaderName, HeaderValue};

/// The header that identifies a request in its trace (section 3.2).
pub const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// The flags that the specification defines: `sampled` and `random-trace-id`.
const FLAGS: u8 = 0b11;

/// The flag by which a caller says that it records the trace.
pub const SAMPLED: u8 = 0b01;

tokio::task_local! {
    /// The trace of the request that the current task serves.
    static CURRENT: Option<TraceParent>;
}

/// A valid `traceparent` header of version 00.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceParent(String);

/// The fields of a `traceparent` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanIds {
    /// The id of the trace. It is not zero.
    pub trace: u128,
    /// The id of the span. It is not zero.
    pub span: u64,
    /// The flags, such as [`SAMPLED`].
    pub flags: u8,
}

impl From<SpanIds> for TraceParent {
    fn from(SpanIds { trace, span, flags }: SpanIds) -> Self {
        Self(format!("00-{trace:032x}-{span:016x}-{:02x}", flags & FLAGS))
    }
}

impl SpanIds {
    /// Reads the header of a request, without an allocation. Returns `None` if it is missing,
    /// repeated or invalid, as section 4.3 requires. Of a later version, only the known fields are used.
    #[must_use]
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let mut values = headers.get_all(TRACEPARENT).iter();
        let (Some(value), None) = (values.next(), values.next()) else { return None };
        let mut fields = value.to_str().ok()?.split('-');
        let version = hex(fields.next()?, 2)?;
        let trace_id = hex(fields.next()?, 32)?;
        let parent_id = hex(fields.next()?, 16)?;
        let flags = u8::from_str_radix(hex(fields.next()?, 2)?, 16).ok()?;
        let has_more = fields.next().is_some();
        // The specification forbids version `ff`, and only later versions may have further fields.
        let is_valid = version != "ff" && !(version == "00" && has_more);
        let trace = u128::from_str_radix(trace_id, 16).ok()?;
        let span = u64::from_str_radix(parent_id, 16).ok()?;
        (is_valid && trace != 0 && span != 0).then_some(Self { trace, span, flags: flags & FLAGS })
    }
}

impl TraceParent {
    /// Reads the trace of a request, as [`SpanIds::from_headers`] does.
    #[must_use]
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        SpanIds::from_headers(headers).map(Self::from)
    }

    /// Returns the trace of the request that the current task serves.
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }

    /// Returns the id that all requests of the trace share: 32 hexadecimal digits.
    #[must_use]
    pub fn trace_id(&self) -> &str {
        self.0.split('-').nth(1).unwrap_or_default()
    }

    /// Returns the value of the header.
    #[must_use]
    pub fn header(&self) -> Option<HeaderValue> {
        HeaderValue::from_str(&self.0).ok()
    }
}

/// Runs `work` as a part of a trace, which [`TraceParent::current`] then returns.
pub fn traced<F: Future>(trace: Option<TraceParent>, work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(trace, work)
}

/// Returns a field that consists of this number of lower-case hexadecimal digits.
fn hex(field: &str, digits: usize) -> Option<&str> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    (field.len() == digits && field.bytes().all(is_digit)).then_some(field)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    const SENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn read(values: &[&str]) -> Option<TraceParent> {
        let headers =
            values.iter().map(|value| (TRACEPARENT, value.parse::<HeaderValue>().unwrap()));
        TraceParent::from_headers(&headers.collect())
    }

    #[test]
    fn a_valid_header_is_sent_as_it_was_received() {
        let trace = read(&[SENT]).unwrap();
        assert_eq!(trace.trace_id(), TRACE);
        assert_eq!(trace.header().unwrap(), SENT);
    }

    #[test]
    fn later_version_uses_only_known_fields() {
        for later in
            [SENT.replacen("00", "cc", 1), format!("cc{}f9-what-comes", SENT.get(2..53).unwrap())]
        {
            let trace = read(&[&later]).unwrap();
            assert_eq!(trace.header().unwrap(), SENT, "{later}");
        }
    }

    #[test]
    fn invalid_traceparent_is_ignored() {
        let changed = |from: &str, to: &str| SENT.replacen(from, to, 1);
        for invalid in [
            String::new(),
            "anna@example.com".to_owned(),
            changed("00-", "ff-"),
            changed("00-", "0-"),
            changed("4bf9", "4BF9"),
            changed("4bf9", "4bf"),
            changed(TRACE, &"0".repeat(32)),
            changed("00f067aa0ba902b7", &"0".repeat(16)),
            changed("-01", ""),
            changed("-01", "-1"),
            changed("-01", "-01-anna"),
            changed("-01", "-01 "),
        ] {
            assert_eq!(read(&[&invalid]), None, "{invalid}");
        }
        assert_eq!(read(&[]), None);
        assert_eq!(read(&[SENT, SENT]), None);
    }

    #[tokio::test]
    async fn current_trace_follows_the_request() {
        let trace = read(&[SENT]);
        let seen = traced(trace.clone(), async { TraceParent::current() }).await;
        assert_eq!((seen, TraceParent::current()), (trace, None));
    }
}
