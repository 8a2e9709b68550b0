//! The metrics of TLS and SASL. A broker without them has no such series.

use std::collections::BTreeMap;

use crate::broker::listeners::Listeners;
use crate::config::HTTP_LISTENER;
use crate::monitor::exposition::{Exposition, Labels};
use crate::security::tls::ServerTls;

pub(super) fn write(out: &mut Exposition, listeners: &Listeners, http: Option<&ServerTls>) {
    let all = Vec::from_iter(listeners.all.iter().map(|it| (Labels::of("listener", &it.name), it)));
    let mechanisms = Vec::from_iter(all.iter().flat_map(|(labels, listener)| {
        listener.mechanisms.iter().map(|it| (labels.and("mechanism", it.mechanism.name()), it))
    }));
    let help = "SASL logins that succeeded, repeated ones too.";
    out.family("uringlog_logins_total", help, &mechanisms, |it| Some(it.successes.get()));
    let help = "SASL logins that were refused.";
    out.family("uringlog_login_failures_total", help, &mechanisms, |it| Some(it.failures.get()));
    let help = "Connections closed after their session.";
    out.family("uringlog_sessions_expired_total", help, &all, |it| {
        it.mechanisms.first().map(|_| it.policy.expired_sessions.get())
    });
    let help = "Handshakes that failed or timed out.";
    out.family("uringlog_tls_handshake_failures_total", help, &all, |it| {
        it.policy.tls.as_ref().map(|_| it.policy.failed_handshakes.get())
    });
    let certificates = expiries(listeners, http);
    let help = "When the certificate expires.";
    out.family("uringlog_certificate_expiry_timestamp_seconds", help, &certificates, |it| {
        Some(*it)
    });
}

/// For each listener's name, the earlier expiry of the certificates with which this broker accepts
/// connections and makes them.
fn expiries(listeners: &Listeners, http: Option<&ServerTls>) -> Vec<(Labels, i64)> {
    let served = listeners.all.iter().map(|it| (it.name.as_str(), it.policy.tls.as_deref()));
    let served = served.chain([(HTTP_LISTENER, http)]);
    let served = served.filter_map(|(name, tls)| Some((name.to_owned(), tls?.expires())));
    let mut earliest = BTreeMap::new();
    for (name, expires) in served.chain(listeners.outbound.expiries()) {
        earliest.entry(name).and_modify(|it| *it = expires.min(*it)).or_insert(expires);
    }
    earliest.iter().map(|(name, expires)| (Labels::of("listener", name), *expires)).collect()
}
