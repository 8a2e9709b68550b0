//! Exchanges a token file for temporary keys, with STS's `AssumeRoleWithWebIdentity`.

use std::path::PathBuf;
use std::time::SystemTime;

use rusty_s3::Credentials;
use ureq::http::Method;
use url::Url;

use super::endpoint::{origin, sts_url};
use super::environment::Settings;
use super::error::{AttemptError, SettingError};
use super::profile::read_text;
use super::refusal::Refusal;
use super::retry::Retries;
use super::session::Session;
use super::transport::{ERROR_BYTES_MAX, HttpResponse, Outgoing, Payload, Transport};
use super::xml;

/// A role, and the means to assume it.
pub struct WebIdentity {
    token_file: PathBuf,
    role: String,
    session_name: String,
    url: Url,
    transport: Transport,
    retries: Retries,
}

impl WebIdentity {
    pub fn new(settings: &Settings<'_>, token_file: PathBuf) -> Result<WebIdentity, SettingError> {
        let role = settings.first(&["AWS_ROLE_ARN", "role_arn"]).ok_or(SettingError::NoRole)?;
        let session_name = settings.first(&["AWS_ROLE_SESSION_NAME", "role_session_name"]);
        let url = sts_url(settings)?;
        Ok(WebIdentity {
            token_file,
            role: role.value.to_owned(),
            session_name: session_name.map_or("uringlog", |setting| setting.value).to_owned(),
            transport: Transport::new(settings, &url, "AWS_ENDPOINT_URL_STS")?,
            retries: Retries::read(settings)?,
            url,
        })
    }

    /// See [`Session::renewed`].
    pub fn renewed(
        &self,
        session: Option<Session>,
        now: SystemTime,
    ) -> Result<Session, AttemptError> {
        Session::renewed(session, now, &self.retries, &|| self.assume_role(now))
    }

    /// The file is read each time, because Kubernetes replaces the token before it expires.
    fn assume_role(&self, now: SystemTime) -> Result<Session, AttemptError> {
        let token = read_text(&self.token_file).map_err(|why| {
            AttemptError::permanent(format!("{why}; check AWS_WEB_IDENTITY_TOKEN_FILE"))
        })?;
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("Action", "AssumeRoleWithWebIdentity")
            .append_pair("Version", "2011-06-15")
            .append_pair("RoleArn", &self.role)
            .append_pair("RoleSessionName", &self.session_name)
            .append_pair("WebIdentityToken", token.trim())
            .finish();
        let response = self.transport.exchange(&Outgoing {
            method: Method::POST,
            url: &self.url,
            headers: &[("content-type", "application/x-www-form-urlencoded")],
            body: Some(Payload::Bytes(form.as_bytes())),
            response_bytes_max: ERROR_BYTES_MAX,
            is_timeout_final: false,
        })?;
        read_session(&response, now).ok_or_else(|| self.refusal(&response, token.trim()))
    }

    fn refusal(&self, response: &HttpResponse, token: &str) -> AttemptError {
        let refusal = Refusal::read(response);
        let why = format!(
            "{} gave no keys for the web identity ({}); check the token in {}, AWS_ROLE_ARN, the \
             role's trust policy and AWS_ENDPOINT_URL_STS",
            origin(&self.url),
            refusal.detail(&[token]),
            self.token_file.display()
        );
        AttemptError::new(refusal.kind(), why)
    }
}

fn read_session(response: &HttpResponse, now: SystemTime) -> Option<Session> {
    if response.status != 200 {
        return None;
    }
    let document = xml::parse(&response.body)?;
    let field = |name| xml::text(document.root(), name).map(str::trim);
    let id = field("AccessKeyId")?;
    let secret = field("SecretAccessKey")?;
    let keys = Credentials::new_with_token(id, secret, field("SessionToken")?);
    let expiry = field("Expiration")?.parse().ok()?;
    Some(Session::issued(keys, expiry, response, now))
}
