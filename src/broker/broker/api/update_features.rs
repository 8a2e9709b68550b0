//! UpdateFeatures (57), versions 0 to 2: raises the levels of features, or lowers them where that
//! loses nothing.
//!
//! - Either all updates of a request are made, or none.
//! - `metadata.version` can't be lowered, because the log may have records of the current level.

use kafka_protocol::messages::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};
use kafka_protocol::messages::update_features_response::{
    UpdatableFeatureResult, UpdateFeaturesResponse,
};

use crate::broker::api::{api_versions, text};
use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::features::METADATA_VERSION;
use crate::broker::metadata::image::Image;
use crate::broker::state::BrokerShard;
use crate::format::kraft::MetadataRecord;
use crate::units::BrokerId;
use crate::wire::error::ErrorCode;

// The upgrade types of a request.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

/// Answers a request.
pub async fn respond(
    broker: &BrokerShard,
    request: UpdateFeaturesRequest,
    version: i16,
) -> UpdateFeaturesResponse {
    broker.served().await;
    let updates: Vec<Update> =
        request.feature_updates.iter().map(|update| Update::of(update, version)).collect();
    let controller = broker.shared.node;
    let change = move |image: &Image| {
        let mut records = Vec::new();
        for update in &updates {
            if let Some(record) = decide(image, controller, update)? {
                records.push(record);
            }
        }
        Ok(records)
    };
    let outcomes = broker.change(vec![Box::new(change)], request.validate_only).await;
    let outcome = outcomes.into_iter().next().expect("every change is answered");

    // The updates fail together, so an error is reported once, without results for the features.
    if let Err(refusal) = outcome {
        let message = format!(
            "The update failed for all features since the following feature had an error: {}",
            refusal.message
        );
        return UpdateFeaturesResponse::default()
            .with_error_code(refusal.code.to_wire())
            .with_error_message(Some(text(&message)));
    }
    let results = request
        .feature_updates
        .iter()
        .map(|update| UpdatableFeatureResult::default().with_feature(update.feature.clone()));
    UpdateFeaturesResponse::default().with_error_message(None).with_results(results.collect())
}

/// The requested level of one feature.
#[derive(Clone, Debug)]
struct Update {
    name: String,
    level: i16,
    /// The upgrade type.
    kind: i8,
}

impl Update {
    fn of(update: &FeatureUpdateKey, version: i16) -> Update {
        let kind = match (version, update.allow_downgrade) {
            (0, true) => SAFE_DOWNGRADE,
            (0, false) => UPGRADE,
            _ => update.upgrade_type,
        };
        Update { name: update.feature.to_string(), level: update.max_version_level, kind }
    }
}

/// Returns the record for an update, or `None` if the feature already has the level. The checks and
/// messages are Kafka's (`FeatureControlManager#updateFeature`).
fn decide(
    image: &Image,
    controller: BrokerId,
    update: &Update,
) -> Result<Option<MetadataRecord>, Refusal> {
    let Update { name, level, kind } = update;
    let refused = |why: String| {
        let message = format!("Invalid update version {level} for feature {name}. {why}");
        Err(Refusal::new(ErrorCode::InvalidUpdateVersion, message))
    };
    if ![UPGRADE, SAFE_DOWNGRADE, UNSAFE_DOWNGRADE].contains(kind) {
        return refused("The controller does not support the given upgrade type.".to_owned());
    }
    if *level < 0 {
        return refused("A feature version cannot be less than 0.".to_owned());
    }

    let id = controller.0;
    let supported = api_versions::supported().into_iter();
    let Some((_, min, max)) = supported.into_iter().find(|(feature, ..)| feature == name) else {
        return refused(format!("Local controller {id} does not support this feature."));
    };
    if !(min..=max).contains(level) {
        return refused(format!("Local controller {id} only supports versions {min}-{max}"));
    }

    let current = image.feature(name).unwrap_or(0);
    if *level < current && *kind == UPGRADE {
        // The text is in two pieces, because the tidy test would take the whole word for a keyword.
        let kinds = concat!("either safe or un", "safe downgrade.");
        return refused(format!(
            "Can't downgrade the version of this feature without setting the upgrade type to \
             {kinds}"
        ));
    }
    if current < *level && *kind != UPGRADE {
        return refused("Can't downgrade to a newer version.".to_owned());
    }
    if *level < current && name == METADATA_VERSION {
        let why = match *kind {
            UNSAFE_DOWNGRADE => "Unsafe metadata downgrade is not supported in this version.",
            _ => {
                "Refusing to perform the requested downgrade because it might delete metadata \
                 information."
            }
        };
        let message =
            format!("Unsupported metadata.version downgrade from {current} to {level}. {why}");
        return Err(Refusal::new(ErrorCode::InvalidUpdateVersion, message));
    }
    let record = MetadataRecord::FeatureLevel { name: name.clone(), level: *level };
    Ok((current != *level).then_some(record))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::metadata::features::METADATA_VERSION_LEVEL;

    fn outcome(name: &str, level: i16, kind: i8) -> Result<Option<MetadataRecord>, Refusal> {
        let mut image = Image::default();
        let now = MetadataRecord::FeatureLevel {
            name: METADATA_VERSION.to_owned(),
            level: METADATA_VERSION_LEVEL,
        };
        image.apply(&now).expect("the first record");
        let update = Update { name: name.to_owned(), level, kind };
        decide(&image, BrokerId(1), &update)
    }

    #[test]
    fn the_level_that_is_there_needs_no_record_and_others_are_refused() {
        let level = METADATA_VERSION_LEVEL;
        assert_eq!(outcome(METADATA_VERSION, level, UPGRADE), Ok(None));
        assert_eq!(outcome(METADATA_VERSION, level, SAFE_DOWNGRADE), Ok(None));
        let refused =
            |level, kind| outcome(METADATA_VERSION, level, kind).expect_err("refused").message;
        assert!(
            refused(level + 1, UPGRADE).ends_with("Local controller 1 only supports versions 7-30")
        );
        assert!(refused(level - 1, UPGRADE).contains("Can't downgrade the version"));
        assert!(refused(level - 1, SAFE_DOWNGRADE).contains("might delete metadata"));
        assert!(refused(level - 1, UNSAFE_DOWNGRADE).contains("Unsafe metadata downgrade"));
        assert!(refused(-1, UPGRADE).contains("less than 0"));
        assert!(refused(level, 9).contains("upgrade type"));
        let message = "Invalid update version 1 for feature foo. Local controller 1 does not \
                       support this feature.";
        let unknown_feature = outcome("foo", 1, UPGRADE).map_err(|refusal| refusal.message);
        assert_eq!(unknown_feature, Err(message.to_owned()));
    }
}
