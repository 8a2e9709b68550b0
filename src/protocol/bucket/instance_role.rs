//! Gets the temporary keys of an EC2 instance's role from its metadata service (IMDSv2).

use std::time::{Duration, SystemTime};

use rusty_s3::Credentials;
use ureq::http::Method;
use url::Url;

use super::configured::INSTANCE_ROLE;
use super::endpoint::origin;
use super::environment::{INSTANCE_ROLE_VARIABLE, Settings};
use super::error::{AttemptError, FailureKind, SettingError};
use super::refusal::Refusal;
use super::retry::Retries;
use super::session::Session;
use super::transport::{ERROR_BYTES_MAX, HttpResponse, Outgoing, Payload, Transport};

const ENDPOINT: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
const ENDPOINT_DEFAULT: &str = "http://169.254.169.254";
const ROLES: &str = "/latest/meta-data/iam/security-credentials/";
/// The service runs on the instance's host, so it answers at once or never.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The client of a metadata service.
pub struct InstanceRole {
    url: Url,
    transport: Transport,
    retries: Retries,
}

impl InstanceRole {
    /// Returns `None` unless the operator has allowed the metadata service. Sends nothing.
    pub fn find(settings: &Settings<'_>) -> Result<Option<InstanceRole>, SettingError> {
        let Some(switch) = settings.first(&[INSTANCE_ROLE, INSTANCE_ROLE_VARIABLE]) else {
            return Ok(None);
        };
        match switch.value.to_ascii_lowercase().as_str() {
            "true" => {}
            "false" => return Ok(None),
            _ => {
                let expected = "true or false";
                return Err(SettingError::Malformed { name: switch.name, expected });
            }
        }
        if let Some(disabled) = settings.first_if_true(&["AWS_EC2_METADATA_DISABLED"]) {
            return Err(SettingError::Contradiction { name: disabled.name, other: switch.name });
        }
        let url = service_url(settings)?;
        let mut transport = Transport::new(settings, &url, ENDPOINT)?;
        transport.variable = ENDPOINT;
        transport.silence_max = SILENCE_MAX;
        Ok(Some(InstanceRole { url, transport, retries: Retries::read(settings)? }))
    }

    pub fn origin(&self) -> String {
        origin(&self.url)
    }

    /// See [`Session::renewed`].
    pub fn renewed(
        &self,
        session: Option<Session>,
        now: SystemTime,
    ) -> Result<Session, AttemptError> {
        Session::renewed(session, now, &self.retries, &|| self.fetch(now))
    }

    fn fetch(&self, now: SystemTime) -> Result<Session, AttemptError> {
        let text =
            |response: HttpResponse| String::from_utf8_lossy(&response.body).trim().to_owned();
        let lifetime = ("x-aws-ec2-metadata-token-ttl-seconds", "300");
        let token = text(self.ask(Method::PUT, "/latest/api/token", lifetime)?);
        let token = ("x-aws-ec2-metadata-token", token.as_str());
        let role = text(self.ask(Method::GET, ROLES, token)?);
        let response = self.ask(Method::GET, &format!("{ROLES}{role}"), token)?;
        read_session(&response, now).ok_or_else(|| self.refusal(&response))
    }

    fn ask(
        &self,
        method: Method,
        path: &str,
        header: (&str, &str),
    ) -> Result<HttpResponse, AttemptError> {
        let mut url = self.url.clone();
        url.set_path(&format!("{}{path}", self.url.path().trim_end_matches('/')));
        let request = Outgoing {
            body: (method == Method::PUT).then_some(Payload::Bytes(&[])),
            method,
            url: &url,
            headers: &[header],
            response_bytes_max: ERROR_BYTES_MAX,
            is_timeout_final: false,
        };
        match self.transport.exchange(&request) {
            Ok(response) if response.status == 200 => Ok(response),
            Ok(response) => Err(self.refusal(&response)),
            Err(AttemptError { kind: FailureKind::Timeout, .. }) => {
                let why = format!(
                    "the metadata service at {} does not answer; in a container, raise the \
                     instance's metadata hop limit to 2",
                    self.origin()
                );
                Err(AttemptError::new(FailureKind::Timeout, why))
            }
            Err(failure) => Err(failure),
        }
    }

    /// The body may hold keys, so only the status is shown.
    fn refusal(&self, response: &HttpResponse) -> AttemptError {
        let why = format!(
            "the metadata service at {} gave no keys (HTTP {}); attach an IAM role to the \
             instance, and enable IMDSv2",
            self.origin(),
            response.status
        );
        AttemptError::new(Refusal::read(response).kind(), why)
    }
}

fn service_url(settings: &Settings<'_>) -> Result<Url, SettingError> {
    let given = settings.first(&[ENDPOINT, "ec2_metadata_service_endpoint"]);
    let text = given.map_or(ENDPOINT_DEFAULT, |setting| setting.value);
    match Url::parse(text) {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(url),
        _ => Err(SettingError::InvalidUrl { name: ENDPOINT.to_owned(), form: "http://HOST" }),
    }
}

fn read_session(response: &HttpResponse, now: SystemTime) -> Option<Session> {
    let document: serde_json::Value = serde_json::from_slice(&response.body).ok()?;
    let field = |name: &str| document[name].as_str();
    let id = field("AccessKeyId")?;
    let secret = field("SecretAccessKey")?;
    let keys = Credentials::new_with_token(id, secret, field("Token")?);
    let expiry = field("Expiration")?.parse().ok()?;
    Some(Session::issued(keys, expiry, response, now))
}
