//! Members and offsets of many groups, with a few requests for all of them.

use std::collections::HashMap;

use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::OffsetFetchResponse;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, GroupId, OffsetFetchRequest,
};
use kafka_protocol::protocol::Request as _;

use super::cluster::Client;
use super::connection::Connection;
use super::error::ClientError;
use super::groups::{
    Committed, DEAD, GROUP_ID_NOT_FOUND, GroupDescription, from_classic, from_new, group_id,
    read_committed,
};

/// The first version of OffsetFetch with a list of groups.
const GROUPS_FROM: i16 = 8;

/// A group with what it has committed; `None` when there is no such group.
pub type GroupOffsets = Option<(GroupDescription, Vec<Committed>)>;

type ByName<T> = HashMap<String, Result<T, ClientError>>;

impl Client {
    /// Asks one broker for groups that it coordinates, without retries. It does not wait for open
    /// transactions that are about to change the offsets.
    #[doc(hidden)]
    pub async fn try_group_offsets(
        &self,
        broker: i32,
        groups: &[&str],
    ) -> Result<ByName<GroupOffsets>, ClientError> {
        let connection = self.broker(broker).await?;
        let ids: Vec<GroupId> = groups.iter().map(|group| group_id(group)).collect();
        let described = describe(&connection, ids.clone()).await?;
        let mut offsets = offsets(&connection, ids).await?;
        let mut outcomes = HashMap::new();
        for (name, description) in described {
            let outcome = match description {
                Ok(Some(group)) => {
                    let Some(committed) = offsets.remove(&name) else { continue };
                    committed.map(|committed| Some((group, committed)))
                }
                Ok(None) => Ok(None),
                Err(error) => Err(error),
            };
            outcomes.insert(name, outcome);
        }
        Ok(outcomes)
    }
}

async fn describe(
    connection: &Connection,
    ids: Vec<GroupId>,
) -> Result<ByName<Option<GroupDescription>>, ClientError> {
    let check = |name: &str, code, message: Option<&str>| {
        ClientError::check_message(code, message, || format!("describe group {name:?}"))
    };
    let mut descriptions = HashMap::new();
    let mut absent = Vec::new();
    for group in connection.ask(&DescribeGroupsRequest::default().with_groups(ids)).await?.groups {
        let name = group.group_id.to_string();
        if group.error_code == GROUP_ID_NOT_FOUND || &*group.group_state == DEAD {
            descriptions.insert(name, Ok(None));
            absent.push(group.group_id);
            continue;
        }
        let checked = check(&name, group.error_code, group.error_message.as_deref());
        descriptions.insert(name, checked.map(|()| Some(from_classic(connection, &group))));
    }
    if absent.is_empty() || !connection.speaks(ConsumerGroupDescribeRequest::KEY) {
        return Ok(descriptions);
    }
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(absent);
    let groups = connection.ask(&request).await?.groups;
    for group in groups.iter().filter(|group| group.error_code != GROUP_ID_NOT_FOUND) {
        let name = group.group_id.to_string();
        let checked = check(&name, group.error_code, group.error_message.as_deref());
        descriptions.insert(name, checked.map(|()| Some(from_new(connection, group))));
    }
    Ok(descriptions)
}

async fn offsets(
    connection: &Connection,
    ids: Vec<GroupId>,
) -> Result<ByName<Vec<Committed>>, ClientError> {
    let mut responses = Vec::with_capacity(ids.len());
    if connection.header(OffsetFetchRequest::KEY)?.version < GROUPS_FROM {
        for id in ids {
            let request = OffsetFetchRequest::default().with_group_id(id.clone()).with_topics(None);
            responses.push((id, connection.ask(&request).await?));
        }
    } else {
        let all_of = |id| OffsetFetchRequestGroup::default().with_group_id(id).with_topics(None);
        let groups = ids.into_iter().map(all_of).collect();
        let request = OffsetFetchRequest::default().with_groups(groups);
        for group in connection.ask(&request).await?.groups {
            let id = group.group_id.clone();
            responses.push((id, OffsetFetchResponse::default().with_groups(vec![group])));
        }
    }
    let read = |(id, response): (GroupId, OffsetFetchResponse)| {
        let name = id.to_string();
        let (code, mut committed) = read_committed(response);
        committed.retain(|committed| 0 <= committed.offset);
        let checked = ClientError::check(code, || format!("ask for the offsets of group {name:?}"));
        (name, checked.map(|()| committed))
    };
    Ok(responses.into_iter().map(read).collect())
}
