//! The REST port, which writes and reads records over HTTP.
//!
//! The port is a client of the broker. An HTTP request becomes Kafka requests on a connection
//! inside the process, with the caller's principal and address. So validation, ACLs, quotas and
//! durability are those of the Kafka port. In a cluster the port also logs in at other brokers, as
//! the caller. It runs on threads of its own, never on a shard's.
//!
//! ```text
//! port -> connection -> admission (browser, login) -> a route -> Caller -> links -> a shard
//! ```
//!
//! This module is not a stable interface.

mod error;

mod query;

mod budget;

mod links;

mod producers;

mod login;

mod protocol;

mod browser;

mod gateway;

mod caller;

mod place;

mod discovery;

mod write;

mod listing;

mod page;

mod activity;

mod bodies;

mod admission;

mod connection;

mod port;

mod read;

use axum::Router;
use axum::http::{Method, StatusCode, Uri, header};
use axum::routing::get;

pub use budget::Reservation;
pub use caller::Caller;
pub use error::RestError;
pub use gateway::{Gateway, Limits};
pub use port::RestPort;
pub use query::Query;

const INDEX: &str = "\
This is the REST port of uringlog. Kafka clients use another one, 9092 by default.

POST /topics/TOPIC          write records: NDJSON, lines, JSON, CSV or one binary value
GET  /topics/TOPIC/records  read them; ?from=1h&follow=true
GET  /topics                the names of the topics
GET  /openapi.json          all routes and parameters
";

/// The OpenAPI description of the port. A contract test checks the routes against it.
const OPENAPI: &str = include_str!("openapi.json");

/// Builds the router. A fallback applies only to the routes that were added before it.
fn router(gateway: Gateway) -> Router {
    Router::new()
        .route("/", get(INDEX))
        .route("/openapi.json", get(([(header::CONTENT_TYPE, "application/json")], OPENAPI)))
        .merge(write::routes())
        .merge(listing::routes())
        .merge(discovery::routes())
        .merge(read::routes())
        .fallback(no_route)
        .method_not_allowed_fallback(wrong_method)
        .with_state(gateway)
}

async fn no_route(uri: Uri) -> RestError {
    let message = format!("there is no route {}; GET / lists the routes", uri.path());
    RestError::new(StatusCode::NOT_FOUND, 404, message)
}

/// Responds with 405. The router adds the `Allow` header.
async fn wrong_method(method: Method, uri: Uri) -> RestError {
    let message = format!("{} does not take {method}; GET / lists the routes", uri.path());
    RestError::new(StatusCode::METHOD_NOT_ALLOWED, 405, message)
}
