//! The HTTP port: its paths and their responses, on a control thread with a runtime of its own.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use axum::extract::{RawQuery, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use tokio::sync::oneshot;

use crate::broker::listeners::Bound;
use crate::broker::state::peers::SILENCE_MAX;
use crate::logger;
use crate::monitor::exposition::{Exposition, Format};
use crate::monitor::forward_report;
use crate::monitor::lock::{Access, Lock};
use crate::monitor::window::Windows;
use crate::monitor::{Monitor, commands, connections, logins, metrics, replicas, status};
use crate::security::tls::ServerTls;
use crate::tasks;

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::monitor::http";

/// The style sheet of the status page, which the record browser shares.
pub const PAGE_CSS: &str = include_str!("page/page.css");

const INDEX: &str = "\
This is the HTTP port of uringlog. Kafka clients use another one, which the status page names.

/         the status page
/status   its figures, as JSON
/metrics  counters and latencies, for Prometheus
/livez    200 while every shard answers
/readyz   200 while clients are served
";

const TOKEN_WANTED: &str =
    "This port wants its token: as \"Authorization: Bearer TOKEN\", or as any user's password.\n";

const LOCAL_ONLY: &str = "Without a token, names of topics and groups are shown only over a \
    loopback address and without a proxy. Save the output of `openssl rand -hex 32` in a file, \
    name it in --http-token-file or uringlog.metrics.token.file, and restart the server. Then \
    give the token as the password, with any user name. Or show the names to everybody with \
    uringlog.metrics.public=true.\n";

/// Headers for browsers. Even if a client's name were ever taken for markup, it could run no script
/// and load nothing.
const SECURITY_HEADERS: [(header::HeaderName, &str); 3] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CACHE_CONTROL, "no-store"),
];

/// The state and the settings from which the port builds its responses.
#[derive(Clone)]
pub struct Sources {
    /// The monitor, which is set once the shards run.
    pub monitor: Arc<OnceLock<Monitor>>,
    /// Whether clients are served.
    pub ready: Arc<AtomicBool>,
    /// Whether the server is a cluster's member.
    pub joins: bool,
    /// The version, as `--version` prints it.
    pub version: String,
    /// The rule that decides who may see what.
    pub lock: Lock,
    /// The port's TLS, or `None` for plain text.
    pub tls: Option<Arc<ServerTls>>,
}

impl Sources {
    fn is_fenced(&self) -> bool {
        let Some(monitor) = self.monitor.get() else { return false };
        let Some(membership) = &monitor.shared.cluster else { return false };
        !membership.status().is_unfenced
    }
}

/// Serves until `stop` receives a message. The call blocks, so it needs a thread of its own.
///
/// # Errors
/// When the runtime can't be made, or the listener fails.
pub fn serve(
    listeners: Bound,
    sources: Sources,
    stop: oneshot::Receiver<()>,
) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async move {
        let tls = sources.tls.clone();
        let router = router(sources);
        for (_, listener) in listeners {
            listener.set_nonblocking(true)?;
            let listener = tokio::net::TcpListener::from_std(listener)?;
            tasks::spawn(connections::accept(listener, tls.clone(), router.clone()));
        }
        // A dropped sender also means that the port has to stop.
        let _ = stop.await;
        Ok(())
    })
}

/// `route_layer` guards only the routes that precede it, so the health checks are open to all.
fn router(sources: Sources) -> Router {
    let file = |kind, text: &'static str| {
        get(([(header::CONTENT_TYPE, format!("text/{kind}; charset=utf-8"))], text))
    };
    Router::new()
        .route("/", get(serve_page))
        .route("/page.css", file("css", PAGE_CSS))
        .route("/page.js", file("javascript", include_str!("page/page.js")))
        .route("/status", get(serve_status).layer(Extension(Arc::<Windows>::default())))
        .route("/metrics", get(serve_metrics))
        .route_layer(middleware::from_fn_with_state(sources.lock.clone(), check_access))
        .route("/livez", get(serve_liveness))
        .route("/readyz", get(serve_readiness))
        .fallback((StatusCode::NOT_FOUND, INDEX))
        .with_state(sources)
}

/// Refuses a request that may see nothing, and attaches its [`Access`] to any other.
async fn check_access(
    State(lock): State<Lock>,
    Extension(peer): Extension<SocketAddr>,
    mut request: Request,
    next: Next,
) -> Response {
    let access = lock.access(peer.ip(), request.headers());
    if access == Access::Nothing {
        logger::debug!(target: LOGGER, %peer, "a request to the HTTP port lacks the token");
        let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"uringlog\"")];
        return (StatusCode::UNAUTHORIZED, challenge, TOKEN_WANTED).into_response();
    }
    request.extensions_mut().insert(access);
    (SECURITY_HEADERS, next.run(request).await).into_response()
}

async fn serve_page(
    State(sources): State<Sources>,
    Extension(access): Extension<Access>,
) -> Html<String> {
    let server = match sources.monitor.get() {
        Some(monitor) if access == Access::Everything => Some(monitor.shared.command_target()),
        _ => None,
    };
    Html(commands::page(server.as_ref()))
}

async fn serve_metrics(
    State(sources): State<Sources>,
    Extension(access): Extension<Access>,
    headers: HeaderMap,
) -> Response {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    let format = Format::accepted(accept.unwrap_or_default());
    let mut out = Exposition::new(format);
    metrics::write_version(&mut out, &sources.version);
    let is_ready = sources.ready.load(Ordering::Acquire) && !sources.is_fenced();
    out.single("uringlog_ready", "1 while clients are served.", Some(u8::from(is_ready)));
    if let Some(monitor) = sources.monitor.get() {
        let series_max = match access {
            Access::Everything => monitor.shared.config.series_max,
            Access::Totals | Access::Nothing => 0,
        };
        logins::write(&mut out, &monitor.shared.listeners, sources.tls.as_deref());
        if monitor.shared.config.rest.address.is_some() {
            monitor.rest.write(&mut out);
        }
        let survey = monitor.survey().await;
        metrics::write(&mut out, &survey, series_max);
        if let Some(forward) = monitor.forward_status().await {
            forward_report::write(&mut out, &forward);
        }
    }
    ([(header::CONTENT_TYPE, format.content_type())], out.finish()).into_response()
}

async fn serve_status(
    State(sources): State<Sources>,
    Extension(access): Extension<Access>,
    Extension(windows): Extension<Arc<Windows>>,
    RawQuery(query): RawQuery,
) -> Response {
    if access != Access::Everything {
        return (StatusCode::FORBIDDEN, LOCAL_ONLY).into_response();
    }
    let query = match status::Query::parse(&query.unwrap_or_default()) {
        Ok(query) => query,
        Err(error) => return (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
    };
    let Some(monitor) = sources.monitor.get() else { return readiness(&sources) };

    let window = windows.next(monitor).await;
    let forward = monitor.forward_status().await;
    let is_ready = sources.ready.load(Ordering::Acquire);
    let status =
        status::of(&window, &monitor.histories(), forward, &query, &sources.version, is_ready);
    ([(header::CONTENT_TYPE, "application/json")], status.to_string()).into_response()
}

/// Reads the shards' watchdogs. Probes that sent messages would fill the mailbox of a shard that
/// hangs.
async fn serve_liveness(State(sources): State<Sources>) -> Response {
    let has_silent_shard = sources.monitor.get().is_some_and(|monitor| {
        monitor.shared.watchdogs.iter().any(|watchdog| SILENCE_MAX < watchdog.silence())
    });
    if has_silent_shard {
        (StatusCode::SERVICE_UNAVAILABLE, "a shard does not answer\n").into_response()
    } else {
        "alive\n".into_response()
    }
}

/// With `?in_sync`, the status is also 503 while one of this broker's replicas is outside its ISR.
/// That makes a rolling restart wait before it stops the next broker.
async fn serve_readiness(State(sources): State<Sources>, RawQuery(query): RawQuery) -> Response {
    let monitor = sources.monitor.get();
    let response = readiness(&sources);
    let wants_in_sync = query.as_deref() == Some("in_sync");
    if !wants_in_sync || response.status() != StatusCode::OK {
        return response;
    }
    let Some(monitor) = monitor else { return response };
    let reason = match monitor.ask_any(replicas::count_out_of_sync).await {
        Some(0) => return response,
        Some(count) => format!("replicas that are not in sync: {count}\n"),
        None => "stopping\n".to_owned(),
    };
    (StatusCode::SERVICE_UNAVAILABLE, reason).into_response()
}

/// The status is 200 if clients are served. Otherwise it is 503, and the body gives the reason.
fn readiness(sources: &Sources) -> Response {
    let reason = if sources.ready.load(Ordering::Acquire) {
        if !sources.is_fenced() {
            return "ready\n".into_response();
        }
        "fenced by the controller".to_owned()
    } else if let Some(monitor) = sources.monitor.get() {
        let (done, total) = monitor.shared.progress.counts();
        format!("opening partitions: {done} of {total}")
    } else if sources.joins {
        "joining; the log says what it waits for".to_owned()
    } else {
        "opening partitions".to_owned()
    };
    (StatusCode::SERVICE_UNAVAILABLE, reason + "\n").into_response()
}
