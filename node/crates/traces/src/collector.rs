//! The connection to the collector, with the node's own TLS. It follows no redirect and uses no
//! proxy, so spans go only to the host that the operator has named.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use exequatur_platform::{
    clock::Clock, error_chain::with_causes, net::roots::TrustRoots, sync::lock,
};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{WithExportConfig as _, WithHttpConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::{
    Resource,
    error::{OTelSdkError, OTelSdkResult},
    trace::{SpanData, SpanExporter},
};
use tonic::{metadata::MetadataMap, transport::Endpoint};

use crate::{
    client_certificate::ClientCertificate,
    settings::{Protocol, Settings, TracesError},
};

/// The maximum size of a collector's response, which is usually empty.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;
/// The idle time after which TCP tests a connection. A collector that has vanished closes none.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// The reason why the last attempt over HTTP got no response. The library reports only "network
/// error", which does not tell a wrong name from a wrong certificate.
type LastFailure = Arc<Mutex<Option<String>>>;

/// Sends batches of spans.
#[derive(Debug)]
pub(crate) struct Collector {
    exporter: opentelemetry_otlp::SpanExporter,
    certificate: Option<Arc<ClientCertificate>>,
    failure: LastFailure,
}

impl Collector {
    pub(crate) fn new(settings: &Settings, clock: &Arc<dyn Clock>) -> Result<Self, TracesError> {
        let files = settings.client_certificate.clone();
        let certificate =
            files.map(|files| Arc::new(ClientCertificate::new(files, Arc::clone(clock))));
        let connector = connector(settings, certificate.clone())?;
        let failure = LastFailure::default();
        let builder = opentelemetry_otlp::SpanExporter::builder();
        let exporter = match settings.protocol {
            Protocol::Grpc => {
                let endpoint = Endpoint::from(settings.endpoint.clone());
                builder
                    .with_tonic()
                    .with_channel(endpoint.connect_with_connector_lazy(connector))
                    .with_metadata(MetadataMap::from_headers(settings.headers.clone()))
                    .with_timeout(settings.batches.timeout)
                    .build()?
            }
            Protocol::HttpProtobuf => {
                let transport = HttpTransport {
                    client: Client::builder(TokioExecutor::new())
                        .pool_timer(TokioTimer::new())
                        .build(connector),
                    headers: settings.headers.clone(),
                    failure: Arc::clone(&failure),
                };
                builder
                    .with_http()
                    .with_http_client(transport)
                    .with_protocol(opentelemetry_otlp::Protocol::HttpBinary)
                    .with_endpoint(settings.endpoint.to_string())
                    .with_timeout(settings.batches.timeout)
                    .build()?
            }
        };
        Ok(Self { exporter, certificate, failure })
    }
}

impl SpanExporter for Collector {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        // A certificate that cannot be loaded does not stop the export, because the earlier one may
        // still be valid. The cause is reported only if the export fails.
        let mut unusable = None;
        if let Some(certificate) = &self.certificate {
            unusable = certificate.reload().await.err().map(|error| with_causes(&error));
        }
        *lock(&self.failure) = None;
        let Err(error) = self.exporter.export(batch).await else { return Ok(()) };
        let failure = lock(&self.failure).take();
        let Some(unusable) = unusable else {
            return Err(failure.map_or(error, OTelSdkError::InternalFailure));
        };
        let failure = failure.unwrap_or_else(|| error.to_string());
        let cause = format!("{failure}; the client certificate cannot be loaded: {unusable}");
        Err(OTelSdkError::InternalFailure(cause))
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

fn connector(
    settings: &Settings,
    certificate: Option<Arc<ClientCertificate>>,
) -> Result<HttpsConnector<HttpConnector>, TracesError> {
    let roots = match &settings.ca_file {
        Some(file) => TrustRoots::none().with_ca_file(file)?,
        None if settings.endpoint.scheme_str() == Some("https") => TrustRoots::system(),
        None => TrustRoots::none(),
    };
    let mut tls = roots.client_config()?;
    if let Some(certificate) = certificate {
        tls.client_auth_cert_resolver = certificate;
    }
    tls.alpn_protocols = vec![match settings.protocol {
        Protocol::Grpc => b"h2".to_vec(),
        Protocol::HttpProtobuf => b"http/1.1".to_vec(),
    }];
    let mut tcp = HttpConnector::new();
    // By default this connector refuses `https` URLs, which the TLS connector passes to it.
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(KEEPALIVE));
    tcp.set_connect_timeout(Some(settings.batches.timeout));
    Ok(HttpsConnector::from((tcp, tls)))
}

#[derive(Debug)]
struct HttpTransport {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    /// Their values are marked as sensitive, so `Debug` hides them.
    headers: HeaderMap,
    failure: LastFailure,
}

impl HttpTransport {
    async fn exchange(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        request.headers_mut().extend(self.headers.clone());
        let (parts, body) = self.client.request(request.map(Full::new)).await?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?;
        Ok(Response::from_parts(parts, body.to_bytes()))
    }
}

#[async_trait::async_trait]
impl HttpClient for HttpTransport {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let result = self.exchange(request).await;
        *lock(&self.failure) = result.as_ref().err().map(|error| with_causes(&**error));
        result
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use exequatur_platform::{
        clock::SystemClock, net::loopback::free_port, telemetry::trace::SpanIds,
    };

    use super::*;
    use crate::conventions::empty_span;

    #[tokio::test]
    async fn a_failed_export_has_its_cause_and_no_secret() {
        let address = free_port().unwrap();
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::start());
        for protocol in ["http/protobuf", "grpc"] {
            let settings = Settings::read(&|name| match name {
                "OTEL_EXPORTER_OTLP_ENDPOINT" => Some(format!("http://{address}")),
                "OTEL_EXPORTER_OTLP_HEADERS" => Some("authorization=hunter2".to_owned()),
                "OTEL_EXPORTER_OTLP_PROTOCOL" => Some(protocol.to_owned()),
                _ => None,
            });
            let collector = Collector::new(&settings.unwrap().unwrap(), &clock).unwrap();
            let span = empty_span(SpanIds { trace: 1, span: 1, flags: 1 }, UNIX_EPOCH);
            let cause = collector.export(vec![span]).await.unwrap_err().to_string();
            assert!(cause.contains("refused") && !cause.contains("hunter2"), "{cause}");
        }
    }
}
