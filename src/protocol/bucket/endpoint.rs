//! Decides where requests go: the endpoint, the region, the addressing style and redirects.

use std::fmt;

use rusty_s3::UrlStyle;
use url::Url;

use super::configured::{ENDPOINT, PATH_STYLE, REGION};
use super::environment::Settings;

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
    pub fn read(settings: &Settings<'_>, bucket: &str) -> Result<Endpoint, String> {
        let custom = custom_url(settings, "s3")?;
        // AWS's wildcard certificate does not cover a name with dots.
        let fits_host = bucket.chars().all(|it| matches!(it, 'a'..='z' | '0'..='9' | '-'));
        let style = match settings.first(&[PATH_STYLE, "s3.addressing_style", "addressing_style"]) {
            Some(it) if it.name == PATH_STYLE && it.value == "true" => UrlStyle::Path,
            // As in Java's SDK, `false` cannot put the bucket's name before an IP address.
            Some(it) if it.name == PATH_STYLE => {
                let has_domain = custom.as_ref().is_none_or(|it| it.domain().is_some());
                if has_domain && fits_host { UrlStyle::VirtualHost } else { UrlStyle::Path }
            }
            Some(it) if it.value.eq_ignore_ascii_case("path") => UrlStyle::Path,
            Some(it) if it.value.eq_ignore_ascii_case("virtual") => UrlStyle::VirtualHost,
            Some(it) if !it.value.eq_ignore_ascii_case("auto") => {
                return Err(format!("{} is unknown; write path, virtual or auto", it.name));
            }
            _ if custom.is_none() && fits_host => UrlStyle::VirtualHost,
            _ => UrlStyle::Path,
        };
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
    ) -> Result<Endpoint, String> {
        let url = custom.clone().map_or_else(|| aws_url("s3", region), Ok)?;
        let bucket = rusty_s3::Bucket::new(url, style, name.to_owned(), region.to_owned());
        let why = "the bucket and the endpoint make no host name; set addressing_style = path";
        Ok(Endpoint { custom, style, bucket: bucket.map_err(|_| why)? })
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

/// The name that sets the store's endpoint alone, for remedies.
pub fn url_setting(settings: &Settings<'_>) -> &'static str {
    settings.first(&[ENDPOINT]).map_or("AWS_ENDPOINT_URL_S3", |_| ENDPOINT)
}

/// The endpoint that exchanges a web identity for keys.
pub fn sts_url(settings: &Settings<'_>) -> Result<Url, String> {
    custom_url(settings, "sts")?.map_or_else(|| aws_url("sts", region(settings)?), Ok)
}

/// The scheme, host and port: the part of a URL that a message may show.
pub fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

/// Whether records and credentials may follow a redirect. They stay on their host or within AWS,
/// and keep their scheme.
pub fn may_follow(from: &Url, to: &Url) -> bool {
    let is_aws = |url: &Url| {
        url.scheme() == "https" && url.domain().is_some_and(|it| it.ends_with(".amazonaws.com"))
    };
    let is_same_store = from.host() == to.host() || (is_aws(from) && is_aws(to));
    is_same_store && from.scheme() == to.scheme() && !has_login(to)
}

fn custom_url(settings: &Settings<'_>, service: &str) -> Result<Option<Url>, String> {
    let variable = format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase());
    let nested = format!("{service}.endpoint_url");
    let flag = |name: &str| {
        let found = settings.first(&[&format!("AWS_{}", name.to_ascii_uppercase()), name]);
        found.filter(|it| it.value.eq_ignore_ascii_case("true")).map(|it| it.name)
    };
    let setting = settings.first(&[&variable, "AWS_ENDPOINT_URL", &nested, "endpoint_url"]);
    let setting = setting.filter(|_| flag("ignore_configured_endpoint_urls").is_none());
    let Some(setting) = settings.first(&[ENDPOINT]).filter(|_| service == "s3").or(setting) else {
        return match flag("use_fips_endpoint").or_else(|| flag("use_dualstack_endpoint")) {
            Some(name) => Err(format!("{name} is not supported; set {variable} to that endpoint")),
            None => Ok(None),
        };
    };
    let name = setting.name;
    match Url::parse(setting.value) {
        Ok(url) if has_login(&url) || url.query().is_some() || url.path().contains('@') => {
            Err(format!(
                "{name} takes no keys or options; remove them, and set AWS_ACCESS_KEY_ID and \
                 AWS_SECRET_ACCESS_KEY"
            ))
        }
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(Some(url)),
        _ => Err(format!("{name} is no valid URL; write https://HOST:PORT or http://HOST:PORT")),
    }
}

fn aws_url(service: &str, region: &str) -> Result<Url, String> {
    let domain = match region.split('-').next() {
        Some("cn") => "amazonaws.com.cn",
        Some("eusc") => "amazonaws.eu",
        _ => "amazonaws.com",
    };
    let url = Url::parse(&format!("https://{service}.{region}.{domain}"));
    url.map_err(|_| format!("AWS has no region {region}; change AWS_REGION"))
}

fn region<'a>(settings: &'a Settings<'_>) -> Result<&'a str, String> {
    match settings.first(&[REGION, "AWS_REGION", "AWS_DEFAULT_REGION", "region"]) {
        Some(it) if is_region(it.value) => Ok(it.value),
        Some(it) => Err(format!("{} is no region; write one such as eu-west-1", it.name)),
        None => Ok(REGION_DEFAULT),
    }
}

/// A region becomes a part of a host name, so it must not be able to name another domain.
fn is_region(text: &str) -> bool {
    (1..=REGION_BYTES_MAX).contains(&text.len())
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
}

fn has_login(url: &Url) -> bool {
    !url.username().is_empty() || url.password().is_some()
}
