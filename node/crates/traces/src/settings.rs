//! OpenTelemetry's environment variables ("Environment Variable Specification" and "OTLP Exporter
//! Configuration Options").
//!
//! Platforms set these variables for every program, so no value keeps the node from starting. If a
//! guess could send spans to another place or tenant than meant, traces stay off. Any other value that
//! cannot be used is replaced, with a warning.

use std::{cell::RefCell, fmt::Display, path::PathBuf, str::FromStr, time::Duration};

use exequatur_platform::net::{certificate::PairFiles, roots::RootsError};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, uri::Authority};
use percent_encoding::percent_decode_str;

const SWITCH: [(&str, bool); 2] = [("false", false), ("true", true)];

/// The reason why a setting cannot be used. It never quotes headers or an endpoint, which may contain
/// secrets.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TracesError {
    #[error("the variable `{name}` {found}, but must be {expected}")]
    Variable { name: String, found: String, expected: &'static str },
    #[error("cannot load the CA certificates of the collector (`OTEL_EXPORTER_OTLP_CERTIFICATE`)")]
    Roots(#[from] RootsError),
    #[error("cannot set up the export of spans")]
    Exporter(#[from] opentelemetry_otlp::ExporterBuildError),
}

/// The transport of OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Grpc,
    HttpProtobuf,
}

/// Which requests are recorded.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Sampling {
    /// True if the flag in a caller's `traceparent` decides.
    pub(crate) follows_parent: bool,
    /// The share of all other requests, from 0 to 1.
    pub(crate) ratio: f64,
}

/// When spans are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Batches {
    /// The maximum number of spans that wait.
    pub(crate) queue_max: usize,
    /// The maximum number of spans in an export.
    pub(crate) batch_max: usize,
    /// The time after which an incomplete batch is sent.
    pub(crate) delay: Duration,
    /// The time limit for an export with all its attempts.
    pub(crate) timeout: Duration,
}

/// The settings. They have no `Debug`, because the headers contain secrets.
pub(crate) struct Settings {
    pub(crate) protocol: Protocol,
    /// The complete URL, with the scheme `http` or `https`.
    pub(crate) endpoint: Uri,
    pub(crate) headers: HeaderMap,
    /// The CA certificates that replace those of the system.
    pub(crate) ca_file: Option<PathBuf>,
    /// The certificate that the node presents to the collector.
    pub(crate) client_certificate: Option<PairFiles>,
    /// The attributes of the resource. A later one replaces an earlier one.
    pub(crate) resource: Vec<(String, String)>,
    pub(crate) sampling: Sampling,
    pub(crate) batches: Batches,
    /// The values that are not used, and what the node does instead.
    pub(crate) warnings: Vec<String>,
}

/// A variable that is set and not empty.
#[derive(Default)]
struct Variable {
    name: String,
    value: String,
}

struct Variables<'v> {
    lookup: &'v dyn Fn(&str) -> Option<String>,
    warnings: RefCell<Vec<String>>,
}

impl Settings {
    /// Returns the settings, or `None` if no traces are wanted. No other variable is judged then.
    ///
    /// # Errors
    /// It is not certain whether spans are wanted, or where they should go.
    pub(crate) fn read(
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, TracesError> {
        let variables = Variables { lookup: variable, warnings: RefCell::default() };
        let Some(endpoint) = variables.of_exporter("ENDPOINT") else { return Ok(None) };
        let is_disabled = choose(variables.get("OTEL_SDK_DISABLED"), SWITCH, "`true` or `false`")?;
        if is_disabled || !variables.wants_otlp()? {
            return Ok(None);
        }
        let protocol = variables.protocol();
        let endpoint = endpoint.url(protocol, variables.is_insecure())?;
        // A header often names the tenant.
        let headers = variables.of_exporter("HEADERS").map(|headers| headers.headers());
        let (ca_file, client_certificate) = variables.certificates(&endpoint)?;
        variables.check_port(protocol, &endpoint);
        variables.check_unsupported();
        Ok(Some(Self {
            protocol,
            endpoint,
            headers: headers.transpose()?.unwrap_or_default(),
            ca_file,
            client_certificate,
            resource: variables.resource(),
            sampling: variables.sampling(),
            batches: variables.batches(),
            warnings: variables.warnings.take(),
        }))
    }

    /// Returns the host and the port of the collector, for the log.
    pub(crate) fn collector_address(&self) -> String {
        self.endpoint.authority().map(ToString::to_string).unwrap_or_default()
    }
}

impl Variables<'_> {
    fn get(&self, name: &str) -> Option<Variable> {
        let value = (self.lookup)(name)?.trim().to_owned();
        (!value.is_empty()).then(|| Variable { name: name.to_owned(), value })
    }

    /// Returns the exporter's option for traces, or else that for all signals.
    fn of_exporter(&self, option: &str) -> Option<Variable> {
        self.get(&format!("OTEL_EXPORTER_OTLP_TRACES_{option}"))
            .or_else(|| self.get(&format!("OTEL_EXPORTER_OTLP_{option}")))
    }

    fn warn(&self, fault: &dyn Display, instead: &str) {
        self.warnings.borrow_mut().push(format!("{fault}: {instead}"));
    }

    /// Returns a value, or else `fallback`, which `instead` describes in a warning.
    fn or_warn<T>(&self, read: Result<T, TracesError>, fallback: T, instead: &str) -> T {
        read.inspect_err(|error| self.warn(error, instead)).unwrap_or(fallback)
    }

    fn wants_otlp(&self) -> Result<bool, TracesError> {
        let Some(exporters) = self.get("OTEL_TRACES_EXPORTER") else { return Ok(true) };
        if exporters.lists("none") {
            return Ok(false);
        }
        let refused = exporters.refused("`otlp` or `none`");
        if !exporters.lists("otlp") {
            return Err(refused);
        }
        if exporters.value.contains(',') {
            self.warn(&refused, "the node uses only `otlp`");
        }
        Ok(true)
    }

    fn protocol(&self) -> Protocol {
        let protocols = [("http/protobuf", Protocol::HttpProtobuf), ("grpc", Protocol::Grpc)];
        let chosen = choose(self.of_exporter("PROTOCOL"), protocols, "`http/protobuf` or `grpc`");
        self.or_warn(chosen, Protocol::HttpProtobuf, "the node uses `http/protobuf`")
    }

    fn is_insecure(&self) -> bool {
        let chosen = choose(self.of_exporter("INSECURE"), SWITCH, "`true` or `false`");
        self.or_warn(chosen, false, "the node uses `false`")
    }

    /// Returns the file of CA certificates, and the node's own certificate.
    fn certificates(
        &self,
        endpoint: &Uri,
    ) -> Result<(Option<PathBuf>, Option<PairFiles>), TracesError> {
        let files = ["CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY"];
        let files = files.map(|option| self.of_exporter(option));
        if endpoint.scheme_str() == Some("http") {
            for file in files.iter().flatten() {
                let refused = file.refused("unset for an endpoint without TLS");
                self.warn(&refused, "the node sends spans unencrypted");
            }
            return Ok((None, None));
        }
        let [ca_file, certificate, key] = files;
        let pair = match (certificate, key) {
            (None, None) => None,
            (Some(certificate), Some(key)) => {
                Some(PairFiles { certificates: certificate.value.into(), key: key.value.into() })
            }
            (Some(single), None) | (None, Some(single)) => {
                let expected = "one of a pair of `OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE` and \
                                `OTEL_EXPORTER_OTLP_CLIENT_KEY`";
                return Err(single.refused_as("is set alone".to_owned(), expected));
            }
        };
        Ok((ca_file.map(|file| file.value.into()), pair))
    }

    /// The libraries of other languages use gRPC by default, so platforms often set only its port.
    fn check_port(&self, protocol: Protocol, endpoint: &Uri) {
        if protocol == Protocol::HttpProtobuf && endpoint.port_u16() == Some(4317) {
            self.warn(
                &"spans go over HTTP to port 4317, which is the usual one for gRPC",
                "if they are lost, set `OTEL_EXPORTER_OTLP_PROTOCOL=grpc`",
            );
        }
    }

    /// Warns of settings that a reader of the variables would expect to have an effect.
    fn check_unsupported(&self) {
        if let Some(method) = self.of_exporter("COMPRESSION").filter(|set| !set.lists("none")) {
            self.warn(&method.refused("`none`"), "the node does not compress");
        }
        if let Some(list) = self.get("OTEL_PROPAGATORS").filter(|set| !set.lists("tracecontext")) {
            let refused = list.refused("a list with `tracecontext`");
            self.warn(&refused, "the node reads and sends only `traceparent`");
        }
    }

    fn resource(&self) -> Vec<(String, String)> {
        let listed = self.get("OTEL_RESOURCE_ATTRIBUTES").map(|list| list.pairs());
        let listed = self.or_warn(listed.transpose(), None, "the node ignores the whole list");
        let name = self.get("OTEL_SERVICE_NAME");
        let name = name.map(|name| ("service.name".to_owned(), name.value));
        listed.into_iter().flatten().chain(name).collect()
    }

    /// The specification replaces an unknown sampler by its default. That exports every request, which
    /// is far from the intent of `jaeger_remote`, of `xray`, or of a mistyped ratio.
    fn sampling(&self) -> Sampling {
        let samplers = [
            ("parentbased_always_on", (true, Some(1.0))),
            ("parentbased_always_off", (true, Some(0.0))),
            ("parentbased_traceidratio", (true, None)),
            ("always_on", (false, Some(1.0))),
            ("always_off", (false, Some(0.0))),
            ("traceidratio", (false, None)),
        ];
        let expected = "`always_on`, `always_off` or `traceidratio`, with or without the prefix \
                        `parentbased_`";
        let chosen = choose(self.get("OTEL_TRACES_SAMPLER"), samplers, expected);
        let instead = "the node records only the requests that their callers have sampled";
        let is_known = chosen.is_ok();
        let (follows_parent, fixed) = self.or_warn(chosen, (true, Some(0.0)), instead);
        let ratio = match (fixed, self.get("OTEL_TRACES_SAMPLER_ARG")) {
            (Some(ratio), Some(argument)) if is_known => {
                let expected = "unset unless `OTEL_TRACES_SAMPLER` is `traceidratio` or \
                                `parentbased_traceidratio`";
                self.warn(&argument.refused(expected), &format!("the node uses the share {ratio}"));
                ratio
            }
            (Some(ratio), _) => ratio,
            (None, None) => 1.0,
            (None, Some(argument)) => {
                let ratio = argument.value.parse::<f64>().ok();
                let ratio = ratio.filter(|ratio| (0.0..=1.0).contains(ratio));
                let refused = argument.refused("a number from 0 to 1, such as `0.01`");
                self.or_warn(ratio.ok_or(refused), 0.0, "the node uses 0")
            }
        };
        Sampling { follows_parent, ratio }
    }

    fn batches(&self) -> Batches {
        let count = |name: &str, default: usize| {
            self.positive(self.get(name), default, "a whole number of spans above 0")
        };
        let time = |variable: Option<Variable>, default: u32| {
            let millis = self.positive(variable, default, "a whole number of milliseconds above 0");
            Duration::from_millis(millis.into())
        };
        let queue_max = count("OTEL_BSP_MAX_QUEUE_SIZE", 2_048);
        let of_exporter = time(self.of_exporter("TIMEOUT"), 10_000);
        Batches {
            queue_max,
            // A batch larger than the queue would never fill.
            batch_max: count("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 512).min(queue_max),
            delay: time(self.get("OTEL_BSP_SCHEDULE_DELAY"), 5_000),
            timeout: time(self.get("OTEL_BSP_EXPORT_TIMEOUT"), 30_000).min(of_exporter),
        }
    }

    /// Returns a number above zero, which is the `Default` of its type.
    fn positive<T: FromStr + Default + PartialOrd + Display>(
        &self,
        variable: Option<Variable>,
        default: T,
        expected: &'static str,
    ) -> T {
        let Some(variable) = variable else { return default };
        let number = variable.value.parse::<T>().ok().filter(|number| *number > T::default());
        let instead = format!("the node uses {default}");
        self.or_warn(number.ok_or_else(|| variable.refused(expected)), default, &instead)
    }
}

impl Variable {
    fn refused(&self, expected: &'static str) -> TracesError {
        self.refused_as(format!("is `{}`", self.value.escape_debug()), expected)
    }

    fn refused_as(&self, found: String, expected: &'static str) -> TracesError {
        TracesError::Variable { name: self.name.clone(), found, expected }
    }

    /// Returns true if a list with commas has this entry, in any case of letters.
    fn lists(&self, entry: &str) -> bool {
        self.value.split(',').any(|listed| listed.trim().eq_ignore_ascii_case(entry))
    }

    /// Returns the URL for traces. Over HTTP, the endpoint for all signals is only its beginning.
    /// `is_insecure` applies only to the form `host:port`.
    fn url(&self, protocol: Protocol, is_insecure: bool) -> Result<Uri, TracesError> {
        let refused = |found: &str| {
            self.refused_as(found.to_owned(), "a URL such as `http://collector:4318`")
        };
        let mut text = if self.value.starts_with("http://") || self.value.starts_with("https://") {
            self.value.clone()
        } else if self.value.parse::<Authority>().is_ok_and(|named| named.port_u16().is_some()) {
            format!("{}://{}", if is_insecure { "http" } else { "https" }, self.value)
        } else {
            return Err(refused("begins with neither `http://` nor `https://`"));
        };
        // Without a host, the appended path would take its place.
        let named = text.parse::<Uri>().ok().and_then(|url| url.authority().cloned());
        let named = named.ok_or_else(|| refused("is not a URL"))?;
        if named.as_str().contains('@') {
            return Err(refused("has credentials, which belong in `OTEL_EXPORTER_OTLP_HEADERS`"));
        }
        // The client would replace an invalid port by that of the scheme.
        if named.host().is_empty() || (named.as_str() != named.host() && named.port().is_none()) {
            return Err(refused("has an invalid host or port"));
        }
        let is_base = protocol == Protocol::HttpProtobuf && !self.name.contains("_TRACES_");
        if is_base && self.value.contains(['?', '#']) {
            return Err(refused("has a query or a fragment"));
        }
        if is_base {
            text = format!("{}/v1/traces", text.trim_end_matches('/'));
        }
        text.parse().map_err(|_| refused("is not a URL"))
    }

    /// Reads a list of the form `name=value,name=value`, whose values are percent-encoded.
    fn pairs(&self) -> Result<Vec<(String, String)>, TracesError> {
        let pair = |entry: &str| {
            let (name, value) = entry.split_once('=')?;
            let value = percent_decode_str(value.trim()).decode_utf8().ok()?;
            (!name.trim().is_empty()).then(|| (name.trim().to_owned(), value.into_owned()))
        };
        let entries = self.value.split(',').filter(|entry| !entry.trim().is_empty());
        entries
            .enumerate()
            .map(|(at, entry)| pair(entry).ok_or_else(|| self.bad_entry(at)))
            .collect()
    }

    fn headers(&self) -> Result<HeaderMap, TracesError> {
        let mut headers = HeaderMap::new();
        for (at, (name, value)) in self.pairs()?.into_iter().enumerate() {
            let name = HeaderName::try_from(name).map_err(|_| self.bad_entry(at))?;
            let mut value = HeaderValue::try_from(value).map_err(|_| self.bad_entry(at))?;
            value.set_sensitive(true);
            headers.insert(name, value);
        }
        Ok(headers)
    }

    fn bad_entry(&self, at: usize) -> TracesError {
        let found = format!("has an invalid entry at position {}", at + 1);
        self.refused_as(found, "a list such as `name=value,other=percent%20encoded`")
    }
}

/// Returns the meaning of a variable's value, in any case of letters. The first one is the default.
fn choose<T: Copy, const N: usize>(
    variable: Option<Variable>,
    choices: [(&str, T); N],
    expected: &'static str,
) -> Result<T, TracesError> {
    let value = variable.as_ref().map(|variable| variable.value.as_str());
    let is_chosen = |name: &str| value.is_none_or(|value| value.eq_ignore_ascii_case(name));
    match choices.into_iter().find(|(name, _)| is_chosen(name)) {
        Some((_, meaning)) => Ok(meaning),
        None => Err(variable.unwrap_or_default().refused(expected)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";

    /// Reads these variables, and an endpoint unless they have one.
    fn read(variables: &[(&str, &str)]) -> Result<Option<Settings>, TracesError> {
        Settings::read(&|wanted| {
            let mut all = variables.iter().copied().chain([(ENDPOINT, "http://collector:4318/")]);
            all.find(|(name, _)| *name == wanted).map(|(_, value)| value.to_owned())
        })
    }

    fn settings(variables: &[(&str, &str)]) -> Settings {
        read(variables).unwrap().unwrap()
    }

    #[test]
    fn traces_are_off_without_an_endpoint_or_on_request() {
        for off in [(ENDPOINT, ""), ("OTEL_SDK_DISABLED", "TRUE"), ("OTEL_TRACES_EXPORTER", "none")]
        {
            assert!(read(&[off, ("OTEL_TRACES_SAMPLER", "xray")]).unwrap().is_none(), "{off:?}");
        }
    }

    #[test]
    fn defaults_are_those_of_the_specification() {
        let read = settings(&[]);
        assert_eq!(read.protocol, Protocol::HttpProtobuf);
        assert_eq!(read.endpoint, "http://collector:4318/v1/traces");
        assert_eq!(read.sampling, Sampling { follows_parent: true, ratio: 1.0 });
        let expected = Batches {
            queue_max: 2_048,
            batch_max: 512,
            delay: Duration::from_secs(5),
            timeout: Duration::from_secs(10),
        };
        assert_eq!(read.batches, expected);
        assert!(read.warnings.is_empty(), "{:?}", read.warnings);
    }

    #[test]
    fn variables_for_traces_precede_those_for_all_signals() {
        let read = settings(&[
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://other/spans"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "general=1"),
            ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "Authorization = Basic%20YQ==, tenant=eu,"),
            ("OTEL_TRACES_SAMPLER", "traceidratio"),
            ("OTEL_TRACES_SAMPLER_ARG", "0.01"),
        ]);
        assert_eq!(read.endpoint, "https://other/spans");
        assert_eq!(read.headers.len(), 2);
        assert_eq!(read.headers["authorization"], "Basic YQ==");
        assert_eq!(read.sampling, Sampling { follows_parent: false, ratio: 0.01 });
    }

    #[test]
    fn what_the_operator_of_kubernetes_injects_needs_no_warning() {
        let read = settings(&[
            ("OTEL_PROPAGATORS", "tracecontext,baggage,b3"),
            ("OTEL_RESOURCE_ATTRIBUTES", "k8s.pod.name=eu-0,service.instance.id=id.eu-0.node"),
            ("OTEL_SERVICE_NAME", "tokens"),
            ("OTEL_TRACES_EXPORTER", "otlp"),
            ("OTEL_TRACES_SAMPLER", "parentbased_traceidratio"),
            ("OTEL_TRACES_SAMPLER_ARG", "0.25"),
        ]);
        assert!(read.warnings.is_empty(), "{:?}", read.warnings);
        assert_eq!(read.resource.len(), 3);
    }

    #[test]
    fn an_endpoint_is_unencrypted_only_on_request() {
        for (endpoint, insecure, scheme) in [
            ("collector:4317", "", "https"),
            ("collector:4317", "yes", "https"),
            ("collector:4317", "true", "http"),
            ("[::1]:4317", "true", "http"),
            ("https://collector", "true", "https"),
        ] {
            let read = settings(&[
                (ENDPOINT, endpoint),
                ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
                ("OTEL_EXPORTER_OTLP_INSECURE", insecure),
            ]);
            assert_eq!(read.endpoint.scheme_str(), Some(scheme), "{endpoint} {insecure}");
        }
    }

    #[test]
    fn doubt_about_the_destination_turns_traces_off_and_names_no_secret() {
        for (name, value, said) in [
            (ENDPOINT, "collector", "neither `http://` nor"),
            (ENDPOINT, "unix:/run/collector", "neither `http://` nor"),
            (ENDPOINT, "https://", "is not a URL"),
            (ENDPOINT, "https://collector:431800", "must be a URL"),
            (ENDPOINT, "https://ada:hunter2@collector", "has credentials"),
            (ENDPOINT, "https://collector?key=hunter2", "has a query"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "a=b,Bearer hunter2", "position 2"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "a=hunter2%0A", "position 1"),
            ("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", "node.pem", "is set alone"),
            ("OTEL_SDK_DISABLED", "1", "`true` or `false`"),
            ("OTEL_TRACES_EXPORTER", "zipkin", "`otlp` or `none`"),
        ] {
            let variables = [(name, value), (ENDPOINT, "https://collector")];
            let text = read(&variables).err().unwrap().to_string();
            assert!(text.contains(&format!("`{name}`")) && text.contains(said), "{text}");
            assert!(!text.contains("hunter2"), "{text}");
        }
    }

    #[test]
    fn any_other_unusable_value_is_replaced_with_a_warning() {
        for (name, value, said) in [
            (ENDPOINT, "http://collector:4317", "PROTOCOL=grpc"),
            ("OTEL_EXPORTER_OTLP_CERTIFICATE", "ca.pem", "unencrypted"),
            ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip", "does not compress"),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json", "uses `http/protobuf`"),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "10s", "uses 10000"),
            ("OTEL_BSP_MAX_QUEUE_SIZE", "0", "uses 2048"),
            ("OTEL_PROPAGATORS", "b3multi", "only `traceparent`"),
            ("OTEL_RESOURCE_ATTRIBUTES", "=b", "position 1"),
            ("OTEL_TRACES_EXPORTER", "console, otlp", "only `otlp`"),
            ("OTEL_TRACES_SAMPLER_ARG", "0.01", "uses the share 1"),
        ] {
            let read = settings(&[(name, value)]);
            let [warning] = read.warnings.as_slice() else { panic!("{:?}", read.warnings) };
            assert!(warning.contains(said), "{warning}");
            assert_eq!(read.batches, settings(&[]).batches);
        }
    }

    #[test]
    fn an_unusable_sampler_follows_the_callers_and_begins_no_trace() {
        for (sampler, argument) in [
            ("xray", ""),
            ("jaeger_remote", "endpoint=http://localhost:14250,initialSamplingRate=0.25"),
            ("parentbased_traceidratio", "1%"),
            ("parentbased_traceidratio", "NaN"),
        ] {
            let read = settings(&[
                ("OTEL_TRACES_SAMPLER", sampler),
                ("OTEL_TRACES_SAMPLER_ARG", argument),
            ]);
            assert_eq!(read.sampling, Sampling { follows_parent: true, ratio: 0.0 }, "{sampler}");
            assert_eq!(read.warnings.len(), 1, "{sampler}");
        }
    }
}
