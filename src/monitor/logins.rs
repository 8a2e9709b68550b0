//! The metrics of TLS and SASL. A broker without them has no such series.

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
    let own = all.into_iter().map(|(labels, it)| (labels, it.policy.tls.as_deref()));
    let certificates = Vec::from_iter(own.chain([(Labels::of("listener", HTTP_LISTENER), http)]));
    let help = "When the certificate expires.";
    out.family("uringlog_certificate_expiry_timestamp_seconds", help, &certificates, |tls| {
        tls.map(ServerTls::expires)
    });
}
