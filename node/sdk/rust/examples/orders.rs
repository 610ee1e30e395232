//! A service that serves only requests with a valid token. `node/docs/services/resource-servers.md` shows it.

use axum::{Extension, Router, routing::get};
use exequatur_sdk::{Access, Config, RequireLayer, Verifier};

async fn orders(Extension(caller): Extension<Access>) -> String {
    format!("orders of {}", caller.subject())
}
pub(crate) fn app(reads: RequireLayer) -> Router {
    Router::new().route("/orders", get(orders)).layer(reads)
}
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let config = Config::new("https://eu.id.example", "https://api.eu.example/orders");
    let reads = Verifier::new(&config)?.require(&["orders:read"]);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
    Ok(axum::serve(listener, app(reads)).await?)
}
