//! Administration of share groups: their members and start offsets, and changes to the offsets.

use std::collections::HashMap;

use super::{SHARE, call, check, version};
use crate::client::resources::only;
use crate::client::{
    Client, ClientError, Committed, Connection, GroupDescription, GroupMember, TopicPartition,
};
use crate::wire::cluster::Call;
use crate::wire::error::ErrorCode;
use crate::wire::share_client::{
    AlterOffsets, DeleteOffsets, DescribeGroups, DescribeOffsets, DescribedMember, Fetch, NewStart,
    PartitionOffset,
};

impl Client {
    /// Fails unless the group's coordinator is new enough for this client's share consumer.
    pub async fn check_share_support(&self, group: &str) -> Result<(), ClientError> {
        version(&self.coordinator(group).await?, &Fetch::API).map(drop)
    }

    /// The group's progress in each initialized partition. A partition may have its own error.
    pub async fn share_offsets(&self, group: &str) -> Result<Vec<PartitionOffset>, ClientError> {
        self.checked_share_offsets(group, &|_| false).await
    }

    /// Like [`Client::share_offsets`], but an error in a topic that `is_needed` fails the call.
    pub async fn checked_share_offsets(
        &self,
        group: &str,
        is_needed: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<Vec<PartitionOffset>, ClientError> {
        let attempt = move || async move {
            let connection = self.try_coordinator(group).await?;
            let response = call(&connection, &DescribeOffsets(&[group])).await?;
            let offsets = only(&connection, response, "groups")?;
            check(&offsets.status, "ask for the offsets of", group)?;
            for partition in &offsets.partitions {
                if is_needed(&partition.topic) {
                    check(&partition.status, "ask for the offsets of", group)?;
                }
            }
            Ok(offsets.partitions)
        };
        self.retried(format!("asking for the offsets of share group {group:?}"), attempt).await
    }

    /// Asks one broker for share groups that it coordinates, once. Groups with errors are left out.
    pub async fn try_share_groups(
        &self,
        broker: i32,
        groups: &[&str],
    ) -> Result<Vec<(GroupDescription, Vec<PartitionOffset>)>, ClientError> {
        let connection = self.broker(broker).await?;
        let described = describe(&connection, groups).await?;
        let offsets = call(&connection, &DescribeOffsets(groups)).await?.into_iter();
        let offsets = offsets.filter(|group| group.status.code == 0);
        let mut offsets: HashMap<_, _> =
            offsets.map(|group| (group.group.to_string(), group.partitions)).collect();
        let mut groups_with_offsets = Vec::new();
        for group in described.into_iter().flatten() {
            if let Some(partitions) = offsets.remove(&group.id) {
                groups_with_offsets.push((group, partitions));
            }
        }
        Ok(groups_with_offsets)
    }

    /// Sets the start offsets of a group without members, and creates the group if it is missing.
    pub async fn alter_share_offsets(
        &self,
        group: &str,
        offsets: &[Committed],
    ) -> Result<(), ClientError> {
        let starts: Vec<_> = offsets
            .iter()
            .map(|start| NewStart {
                topic: &start.at.topic,
                partition: start.at.partition,
                offset: start.offset,
            })
            .collect();
        let request = &AlterOffsets { group, starts: &starts };
        let attempt = move || async move {
            check(&call(&self.try_coordinator(group).await?, request).await?, "reset", group)
        };
        self.retried(format!("resetting share group {group:?}"), attempt).await
    }

    /// Forgets the progress of a group without members in whole topics.
    pub async fn delete_share_offsets(
        &self,
        group: &str,
        topics: &[&str],
    ) -> Result<(), ClientError> {
        let attempt = move || async move {
            let connection = self.coordinator(group).await?;
            let status = call(&connection, &DeleteOffsets { group, topics }).await?;
            check(&status, "delete offsets of", group)
        };
        self.retried_elsewhere(format!("deleting offsets of share group {group:?}"), attempt).await
    }
}

/// Returns `None` if there is no such share group, or the coordinator serves none.
pub(in crate::client) async fn describe_one(
    coordinator: &Connection,
    group: &str,
) -> Result<Option<GroupDescription>, ClientError> {
    if version(coordinator, &DescribeGroups::API).is_err() {
        return Ok(None);
    }
    let absent = [Some(ErrorCode::GroupIdNotFound), Some(ErrorCode::UnsupportedVersion)];
    match only(coordinator, describe(coordinator, &[group]).await?, "groups")? {
        Err(error) if absent.contains(&error.code()) => Ok(None),
        other => other.map(Some),
    }
}

async fn describe(
    coordinator: &Connection,
    groups: &[&str],
) -> Result<Vec<Result<GroupDescription, ClientError>>, ClientError> {
    let response = call(coordinator, &DescribeGroups(groups)).await?;
    let descriptions = response.iter().map(|group| {
        check(&group.status, "describe", &group.id)?;
        Ok(GroupDescription {
            id: group.id.to_string(),
            kind: SHARE,
            state: group.state.to_string(),
            assignor: group.assignor.to_string(),
            coordinator: coordinator.address().to_owned(),
            members: group.members.iter().map(member).collect(),
        })
    });
    Ok(descriptions.collect())
}

fn member(member: &DescribedMember) -> GroupMember {
    let assigned = member.assigned.iter().map(|(topic, index)| TopicPartition::new(topic, *index));
    GroupMember {
        id: member.id.to_string(),
        instance: None,
        client_id: member.client_id.to_string(),
        host: member.host.trim_start_matches('/').to_owned(),
        assigned: assigned.collect(),
    }
}
