//! Decides where requests go: the endpoint, the region, the addressing style and redirects.

use std::fmt;

use rusty_s3::UrlStyle;
use url::Url;

use super::configured::{ENDPOINT, PATH_STYLE, REGION};
use super::environment::{Setting, Settings};
use super::error::SettingError;

const REGION_DEFAULT: &str = "us-east-1";
const REGION_BYTES_MAX: usize = 63;

/// The address of one bucket.
#[derive(Clone)]
pub struct Endpoint {
    /// The configured endpoint; without one, the region decides on AWS's host.
    custom: Option<Url>,
    style: UrlStyle,
    bucket: rusty_s3::Bucket,
}

impl Endpoint {
    pub fn read(settings: &Settings<'_>, bucket: &str) -> Result<Endpoint, SettingError> {
        let custom = match settings.first(&[ENDPOINT]) {
            Some(setting) => Some(parse_url(setting)?),
            None => custom_url(settings, "s3")?,
        };
        let style = style(settings, custom.as_ref(), bucket)?;
        Endpoint::new(custom, style, bucket, region(settings)?)
    }

    /// The address in the region that a store named, if that is another valid region.
    pub fn in_region(&self, region: &str) -> Option<Endpoint> {
        if !is_region(region) || region == self.region() {
            return None;
        }
        Endpoint::new(self.custom.clone(), self.style, self.bucket.name(), region).ok()
    }

    pub fn region(&self) -> &str {
        self.bucket.region()
    }

    /// The unsigned URL of an object, or with an empty key that of the bucket.
    pub fn url(&self, key: &str) -> Url {
        self.bucket.object_url(key)
    }

    fn new(
        custom: Option<Url>,
        style: UrlStyle,
        name: &str,
        region: &str,
    ) -> Result<Endpoint, SettingError> {
        let url = match &custom {
            Some(url) => url.clone(),
            None => aws_url("s3", region)?,
        };
        match rusty_s3::Bucket::new(url, style, name.to_owned(), region.to_owned()) {
            Ok(bucket) => Ok(Endpoint { custom, style, bucket }),
            Err(_) => Err(SettingError::NoHostName),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let style = match self.style {
            UrlStyle::Path => "path",
            UrlStyle::VirtualHost => "host",
        };
        write!(f, "{}, {style} style, region {}", origin(self.bucket.base_url()), self.region())
    }
}

/// The setting or variable that sets the endpoint of S3 alone. Error messages name it in their
/// remedies.
pub fn url_setting(settings: &Settings<'_>) -> &'static str {
    if settings.first(&[ENDPOINT]).is_some() { ENDPOINT } else { "AWS_ENDPOINT_URL_S3" }
}

/// The endpoint that exchanges a web identity for keys.
pub fn sts_url(settings: &Settings<'_>) -> Result<Url, SettingError> {
    match custom_url(settings, "sts")? {
        Some(url) => Ok(url),
        None => aws_url("sts", region(settings)?),
    }
}

/// The scheme, host and port: the part of a URL that a message may show.
pub fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

/// Whether records and credentials may follow a redirect. They stay on their host or within AWS,
/// and keep their scheme.
pub fn may_follow(from: &Url, to: &Url) -> bool {
    let is_aws = |url: &Url| {
        url.scheme() == "https"
            && url.domain().is_some_and(|domain| domain.ends_with(".amazonaws.com"))
    };
    let is_same_store = from.host() == to.host() || (is_aws(from) && is_aws(to));
    is_same_store && from.scheme() == to.scheme() && !has_login(to)
}

fn style(
    settings: &Settings<'_>,
    custom: Option<&Url>,
    bucket: &str,
) -> Result<UrlStyle, SettingError> {
    // AWS's wildcard certificate does not cover a name with dots.
    let fits_host = bucket.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '-'));
    let suits_aws_host = custom.is_none() && fits_host;
    let is_in_host = if let Some(path_style) = settings.first(&[PATH_STYLE]) {
        // As in Java's SDK, `false` cannot put the bucket's name before an IP address.
        let has_domain = custom.is_none_or(|url| url.domain().is_some());
        path_style.value != "true" && has_domain && fits_host
    } else if let Some(setting) = settings.first(&["s3.addressing_style", "addressing_style"]) {
        match setting.value.to_ascii_lowercase().as_str() {
            "path" => false,
            "virtual" => true,
            "auto" => suits_aws_host,
            _ => {
                let choices = "path, virtual or auto";
                return Err(SettingError::UnknownValue { name: setting.name, choices });
            }
        }
    } else {
        suits_aws_host
    };
    Ok(if is_in_host { UrlStyle::VirtualHost } else { UrlStyle::Path })
}

/// The endpoint that the variables or the profile of the AWS tools name for a service.
fn custom_url(settings: &Settings<'_>, service: &str) -> Result<Option<Url>, SettingError> {
    let flag = |name: &str| {
        let variable = format!("AWS_{}", name.to_ascii_uppercase());
        settings.first_if_true(&[&variable, name])
    };
    let variable = format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase());
    let nested = format!("{service}.endpoint_url");
    let names = [variable.as_str(), "AWS_ENDPOINT_URL", nested.as_str(), "endpoint_url"];
    let is_ignored = flag("ignore_configured_endpoint_urls").is_some();
    if !is_ignored && let Some(setting) = settings.first(&names) {
        return parse_url(setting).map(Some);
    }
    match flag("use_fips_endpoint").or_else(|| flag("use_dualstack_endpoint")) {
        Some(setting) => Err(SettingError::UnsupportedEndpoint { name: setting.name, variable }),
        None => Ok(None),
    }
}

fn parse_url(setting: Setting<'_>) -> Result<Url, SettingError> {
    let Setting { name, value } = setting;
    match Url::parse(value) {
        Ok(url) if has_login(&url) || url.query().is_some() || url.path().contains('@') => {
            Err(SettingError::UrlWithKeys { name })
        }
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(url),
        _ => Err(SettingError::InvalidUrl { name, form: "https://HOST:PORT or http://HOST:PORT" }),
    }
}

fn aws_url(service: &str, region: &str) -> Result<Url, SettingError> {
    let domain = match region.split('-').next() {
        Some("cn") => "amazonaws.com.cn",
        Some("eusc") => "amazonaws.eu",
        _ => "amazonaws.com",
    };
    let url = Url::parse(&format!("https://{service}.{region}.{domain}"));
    url.map_err(|_| SettingError::UnknownRegion(region.to_owned()))
}

fn region<'a>(settings: &'a Settings<'_>) -> Result<&'a str, SettingError> {
    match settings.first(&[REGION, "AWS_REGION", "AWS_DEFAULT_REGION", "region"]) {
        Some(setting) if is_region(setting.value) => Ok(setting.value),
        Some(setting) => Err(SettingError::InvalidRegion { name: setting.name }),
        None => Ok(REGION_DEFAULT),
    }
}

/// A region becomes a part of a host name, so it must not be able to name another domain.
fn is_region(text: &str) -> bool {
    (1..=REGION_BYTES_MAX).contains(&text.len())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter))
}

fn has_login(url: &Url) -> bool {
    !url.username().is_empty() || url.password().is_some()
}
