//! Suggests the name that the user probably meant when a topic or group does not exist.

use super::command::CommandError;
use crate::client::{Client, ClientError};
use crate::wire::error::ErrorCode;

/// Suggests the nearest topic, as in `; did you mean greetings?`, or returns an empty string.
pub(super) async fn topic_hint(client: &Client, name: &str) -> String {
    let topics = client.metadata(None).await.map(|cluster| cluster.topics).unwrap_or_default();
    hint(name, topics.iter().map(|topic| topic.name.as_str()))
}

/// Suggests the group whose name is nearest to `name`, or returns an empty string.
pub(super) async fn group_hint(client: &Client, name: &str) -> String {
    let groups = client.list_groups().await.unwrap_or_default();
    hint(name, groups.iter().map(|group| group.id.as_str()))
}

/// Passes on the result of a request about the topic or group `name`. If the broker does not know
/// the name, the error gets advice that suggests the nearest one.
pub(super) async fn advised<T>(
    client: &Client,
    name: &str,
    result: Result<T, ClientError>,
) -> Result<T, CommandError> {
    let error = match result {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };
    let (kind, hint) = match error.code() {
        Some(ErrorCode::UnknownTopicOrPartition) => ("topic", topic_hint(client, name).await),
        Some(ErrorCode::GroupIdNotFound) => ("group", group_hint(client, name).await),
        _ => return Err(error.into()),
    };
    let advice = format!("there is no {kind} {name}{hint} (`uringlog {kind} list` shows all)");
    Err(CommandError::Advised { error, advice })
}

/// Suggests the `known` name that is nearest to `name`, or returns an empty string.
pub(super) fn hint<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    /// The comparison is quadratic, and nobody types a longer name.
    const NAME_BYTES_MAX: usize = 255;
    let lowercase = name.to_lowercase();
    let distance_max = (lowercase.chars().count() / 3).min(3);
    known
        .filter(|known| *known != name && known.len() <= NAME_BYTES_MAX)
        .map(|known| (strsim::osa_distance(&lowercase, &known.to_lowercase()), known))
        .filter(|(distance, _)| *distance <= distance_max)
        .min_by_key(|(distance, known)| (*distance, strsim::osa_distance(name, known), *known))
        .map(|(_, known)| format!("; did you mean {}?", super::output::printable(known)))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_near_name_is_proposed() {
        let hint = |name| hint(name, ["greetings", "meetings", "t"].into_iter());
        for name in ["greeting", "greetngs", "GREETINGS", "rgeetings"] {
            assert_eq!(hint(name), "; did you mean greetings?");
        }
        for name in ["flights", "u", "t"] {
            assert_eq!(hint(name), "");
        }
        assert_eq!(
            super::hint("ordrs", ["Orders", "orders"].into_iter()),
            "; did you mean orders?"
        );
    }
}
