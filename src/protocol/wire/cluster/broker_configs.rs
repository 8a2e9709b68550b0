//! The requests with which a broker reads or validates the settings of another broker.

use super::{Body, Call, ConfigChange, NAMES_MAX, api};
use crate::units::BrokerId;
use crate::wire::StrBytes;
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::versions::ApiRange;
use crate::wire::versions::api::{DESCRIBE_CONFIGS, INCREMENTAL_ALTER_CONFIGS};
use crate::wire::write::Writer;

/// Kafka's number for the resource type of brokers.
const BROKER: i8 = 4;

/// Kafka's number for the source of a value that was set for all brokers.
const CLUSTER_DEFAULT: i8 = 3;

/// Asks a broker for some of its settings.
#[derive(Clone, Copy, Debug)]
pub struct DescribeBroker<'a> {
    /// The broker that is asked.
    pub broker: BrokerId,
    /// The names of the settings.
    pub names: &'a [&'a str],
}

/// One setting of a broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokerSetting {
    /// The setting's name.
    pub name: StrBytes,
    /// The value in force.
    pub value: Option<StrBytes>,
    /// The value that the broker would have without the cluster's defaults.
    pub own_value: Option<StrBytes>,
}

/// Asks a broker whether it would accept a change of the cluster's defaults. Nothing is changed.
#[derive(Clone, Copy, Debug)]
pub struct ValidateDefaults<'a>(pub &'a [ConfigChange]);

impl Call for DescribeBroker<'_> {
    type Response = Result<Vec<BrokerSetting>, ErrorCode>;
    const API: ApiRange = api(DESCRIBE_CONFIGS, "DescribeConfigs", 4, 4);

    fn encode(&self, writer: &mut Writer, _: i16) {
        let wants_synonyms = true;
        let wants_documentation = false;
        writer.list(&[self.broker], |writer, broker| {
            writer.i8(BROKER);
            writer.text(Some(&broker.0.to_string()));
            writer.array(Some(self.names.len()));
            for name in self.names {
                writer.text(Some(name));
            }
        });
        writer.flag(wants_synonyms);
        writer.flag(wants_documentation);
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Self::Response, WireError> {
        body.i32("throttle time")?;
        let mut results = body.list("results", 1, |body| {
            let (error, _) = decode_outcome(body)?;
            let settings = body.list("configs", NAMES_MAX, decode_setting)?;
            Ok(if error.is_none() { Ok(settings) } else { Err(error) })
        })?;
        Ok(results.pop().unwrap_or(Err(ErrorCode::UnknownServerError)))
    }
}

impl Call for ValidateDefaults<'_> {
    type Response = (ErrorCode, StrBytes);
    const API: ApiRange = api(INCREMENTAL_ALTER_CONFIGS, "IncrementalAlterConfigs", 1, 1);

    fn encode(&self, writer: &mut Writer, _: i16) {
        let only_validates = true;
        writer.list(&[self.0], |writer, changes| {
            writer.i8(BROKER);
            // The empty name stands for the defaults of all brokers.
            writer.text(Some(""));
            writer.list(changes, |writer, (name, operation, value)| {
                writer.text(Some(name));
                writer.i8(*operation);
                writer.text(value.as_deref());
            });
        });
        writer.flag(only_validates);
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Self::Response, WireError> {
        body.i32("throttle time")?;
        let outcome = body.list("resources", 1, decode_outcome)?.pop();
        Ok(outcome.unwrap_or((ErrorCode::UnknownServerError, StrBytes::default())))
    }
}

/// Reads a resource's error code and message, and skips its type and name.
fn decode_outcome(body: &mut Body) -> Result<(ErrorCode, StrBytes), WireError> {
    let error = body.error_code()?;
    let message = body.nullable_text("error message")?.unwrap_or_default();
    body.i8("resource type")?;
    body.text("resource name")?;
    Ok((error, message))
}

fn decode_setting(body: &mut Body) -> Result<BrokerSetting, WireError> {
    let name = body.text("config name")?;
    let value = body.nullable_text("config value")?;
    body.skip(3, "read-only flag, source and sensitivity")?;

    // The synonyms list the setting's value in each source, in the order of precedence.
    let mut own_value = None;
    body.for_each_struct("synonyms", NAMES_MAX, |body| {
        let synonym = body.text("synonym")?;
        let synonym_value = body.nullable_text("synonym's value")?;
        let source = body.i8("synonym's source")?;
        if own_value.is_none() && synonym == name && source != CLUSTER_DEFAULT {
            own_value = synonym_value;
        }
        Ok(())
    })?;

    body.i8("config type")?;
    body.nullable_text("documentation")?;
    Ok(BrokerSetting { name, value, own_value })
}
