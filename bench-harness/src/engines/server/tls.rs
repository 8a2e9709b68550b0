//! A server's certificate, and its second listener, which speaks TLS.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use uringlog::client::Security;

use super::free_port;
use crate::failure::{DoingTo, ExperimentError};

/// A self-signed certificate for the loopback address.
#[derive(Clone, Debug)]
pub struct Certificate {
    /// The file with the certificate alone, which clients trust.
    public: String,
    /// The file with the key and the certificate.
    keystore: String,
}

/// A listener with TLS that a server is about to be started with.
pub(super) struct TlsListener<'a> {
    pub address: String,
    certificate: &'a Certificate,
}

impl Certificate {
    /// Makes a new key and its certificate in `folder`.
    ///
    /// # Errors
    /// [`ExperimentError::Skipped`] if `openssl` is not installed.
    pub fn create(folder: &Path) -> Result<Certificate, ExperimentError> {
        let arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 \
                         -subj /CN=bench-harness -addext subjectAltName=IP:127.0.0.1 -keyout - \
                         -out certificate.pem";
        let made = Command::new("openssl").args(arguments.split(' ')).current_dir(folder).output();
        let made = made
            .map_err(|error| ExperimentError::Skipped(format!("openssl does not run: {error}")))?;
        if !made.status.success() {
            let said = String::from_utf8_lossy(&made.stderr);
            return Err(ExperimentError::Wrong(format!("openssl: {said}")));
        }

        let public = folder.join("certificate.pem");
        let keystore = folder.join("keystore.pem");
        let certificate = fs::read(&public).doing_to("read", &public)?;
        fs::write(&keystore, [made.stdout, certificate].concat()).doing_to("write", &keystore)?;
        let [public, keystore] = [public, keystore].map(|path| path.display().to_string());
        Ok(Certificate { public, keystore })
    }

    /// The settings with which uringlog or Kafka presents this certificate.
    pub fn server_settings(&self) -> [(&'static str, &str); 3] {
        [
            ("ssl.enabled.protocols", "TLSv1.3"),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &self.keystore),
        ]
    }

    /// The security of a client that speaks TLS and trusts this certificate.
    pub fn client_security(&self) -> Result<Security, ExperimentError> {
        let properties = [("security.protocol", "SSL"), ("ssl.ca.location", &self.public)];
        let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned()));
        Ok(Security::from_properties(&BTreeMap::from(properties))?)
    }
}

impl<'a> TlsListener<'a> {
    /// Chooses a free port of the loopback device.
    pub fn new(certificate: &'a Certificate) -> Result<TlsListener<'a>, ExperimentError> {
        Ok(TlsListener { address: format!("127.0.0.1:{}", free_port()?), certificate })
    }

    /// Returns the settings of a uringlog whose first listener has the address `first`.
    pub fn of_uringlog(&self, first: &str) -> Vec<String> {
        let mut settings = self.certificate_settings();
        settings.push(format!("listeners=PLAINTEXT://{first},SSL://{}", self.address));
        settings
    }

    /// Like [`TlsListener::of_uringlog`]. Kafka's listeners include that of its controller.
    pub fn of_kafka(&self, first: &str) -> Result<Vec<String>, ExperimentError> {
        let controller = format!("127.0.0.1:{}", free_port()?);
        let address = &self.address;
        let mut settings = self.certificate_settings();
        settings.extend([
            format!("listeners=PLAINTEXT://{first},SSL://{address},CONTROLLER://{controller}"),
            format!("controller.quorum.bootstrap.servers={controller}"),
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT"
                .into(),
        ]);
        Ok(settings)
    }

    fn certificate_settings(&self) -> Vec<String> {
        let settings = self.certificate.server_settings();
        settings.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }
}

/// Returns the address that [`TlsListener::of_kafka`] has left in a broker's properties.
pub(super) fn address_in(properties: &str) -> Option<&str> {
    let (_, rest) = properties.split_once(",SSL://")?;
    rest.split(',').next()
}
