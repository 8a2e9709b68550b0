//! A server's settings for its bucket. They override the variables and the files of the AWS tools.
//! The `rsm.config.*` names are those of Aiven's plugin for Kafka.

use std::collections::HashMap;

/// The URL of a store other than AWS.
pub const ENDPOINT: &str = "rsm.config.storage.s3.endpoint.url";
/// The bucket's region.
pub const REGION: &str = "rsm.config.storage.s3.region";
/// Whether the bucket's name is in the path of a URL.
pub const PATH_STYLE: &str = "rsm.config.storage.s3.path.style.access.enabled";
/// The key id, the secret and the session token.
pub const KEYS: [&str; 3] = [
    "rsm.config.storage.aws.access.key.id",
    "rsm.config.storage.aws.secret.access.key",
    "rsm.config.storage.aws.session.token",
];
/// A file that holds the key id, the secret and the session token.
pub const KEYS_FILE: &str = "rsm.config.storage.aws.credentials.file";
/// Whether the instance metadata service may be asked for keys.
pub const INSTANCE_ROLE: &str = "uringlog.remote.instance.role";
/// The value of the header `x-amz-server-side-encryption` in each upload.
pub const ENCRYPTION: &str = "uringlog.remote.server.side.encryption";

/// The values of [`KEYS`].
pub type Keys = [Option<String>; 3];

/// The settings that were given. They hold secrets, so there is no `Debug`.
#[derive(Default)]
pub struct Configured {
    /// The values, by the names above.
    pub values: HashMap<&'static str, String>,
    /// Reads the keys from their source again, after the store has rejected them.
    pub reread_keys: Option<Box<dyn Fn() -> Keys + Send + Sync>>,
}
