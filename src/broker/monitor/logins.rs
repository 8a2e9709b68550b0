//! The metrics of TLS and SASL. A broker without them has no such series.

use std::collections::BTreeMap;

use crate::broker::listeners::Listeners;
use crate::config::HTTP_LISTENER;
use crate::monitor::exposition::{Exposition, Labels};
use crate::security::tls::ServerTls;

pub(super) fn write(out: &mut Exposition, listeners: &Listeners, http: Option<&ServerTls>) {
    let mut by_listener = Vec::new();
    let mut by_mechanism = Vec::new();
    for listener in &listeners.all {
        let labels = Labels::of("listener", &listener.name);
        for logins in &listener.mechanisms {
            by_mechanism.push((labels.and("mechanism", logins.mechanism.name()), logins));
        }
        by_listener.push((labels, listener));
    }

    let help = "SASL logins that succeeded, repeated ones too.";
    out.family("uringlog_logins_total", help, &by_mechanism, |logins| Some(logins.successes.get()));
    let help = "SASL logins that were refused.";
    out.family("uringlog_login_failures_total", help, &by_mechanism, |logins| {
        Some(logins.failures.get())
    });
    let help = "Connections closed because the client did not reauthenticate in time.";
    out.family("uringlog_sessions_expired_total", help, &by_listener, |listener| {
        let has_sasl = !listener.mechanisms.is_empty();
        has_sasl.then(|| listener.policy.expired_sessions.get())
    });
    let help = "TLS handshakes that failed or timed out.";
    out.family("uringlog_tls_handshake_failures_total", help, &by_listener, |listener| {
        let has_tls = listener.policy.tls.is_some();
        has_tls.then(|| listener.policy.failed_handshakes.get())
    });

    let certificates = expiries(listeners, http);
    let help = "Expiry of the listener's certificate, as Unix time.";
    out.family("uringlog_certificate_expiry_timestamp_seconds", help, &certificates, |expiry| {
        Some(*expiry)
    });
}

/// For each listener's name, the earliest expiry among the certificates with which this broker
/// accepts and makes connections.
fn expiries(listeners: &Listeners, http: Option<&ServerTls>) -> Vec<(Labels, i64)> {
    let mut certificates = Vec::new();
    for listener in &listeners.all {
        if let Some(tls) = &listener.policy.tls {
            certificates.push((listener.name.as_str().to_owned(), tls.expires()));
        }
    }
    if let Some(tls) = http {
        certificates.push((HTTP_LISTENER.to_owned(), tls.expires()));
    }
    certificates.extend(listeners.outbound.expiries());

    let mut earliest_by_name = BTreeMap::new();
    for (name, expiry) in certificates {
        let earliest = earliest_by_name.entry(name).or_insert(expiry);
        *earliest = expiry.min(*earliest);
    }
    earliest_by_name.iter().map(|(name, expiry)| (Labels::of("listener", name), *expiry)).collect()
}
