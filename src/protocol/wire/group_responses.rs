//! Adapts the responses of the group APIs to every version that is served.

use kafka_protocol::messages::{
    ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatResponse, DeleteGroupsResponse,
    DescribeGroupsResponse, HeartbeatResponse, JoinGroupResponse, LeaveGroupResponse,
    ListGroupsResponse, OffsetCommitResponse, OffsetDeleteResponse, OffsetFetchResponse,
    SyncGroupResponse,
};

use super::StrBytes;
use super::control::ControlResponse;
use super::versions::api;

impl ControlResponse for OffsetCommitResponse {
    const API: i16 = api::OFFSET_COMMIT;

    fn fit(&mut self, version: i16) {
        for topic in &mut self.topics {
            if version < 10 {
                topic.topic_id = uuid::Uuid::nil();
            } else {
                topic.name = Default::default();
            }
        }
    }
}

impl ControlResponse for OffsetFetchResponse {
    const API: i16 = api::OFFSET_FETCH;

    fn fit(&mut self, version: i16) {
        if version < 2 {
            self.error_code = 0;
        }
        if version < 5 {
            for partition in self.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                partition.committed_leader_epoch = -1;
            }
        }
        for topic in self.groups.iter_mut().flat_map(|group| &mut group.topics) {
            if version < 10 {
                topic.topic_id = uuid::Uuid::nil();
            } else {
                topic.name = Default::default();
            }
        }
    }
}

impl ControlResponse for JoinGroupResponse {
    const API: i16 = api::JOIN_GROUP;

    /// Before version 7, the protocol's name cannot be null, so an empty name takes its place.
    fn fit(&mut self, version: i16) {
        if version < 7 {
            self.protocol_type = None;
            self.protocol_name.get_or_insert_with(StrBytes::default);
        }
        if version < 9 {
            self.skip_assignment = false;
        }
        if version < 5 {
            for member in &mut self.members {
                member.group_instance_id = None;
            }
        }
    }
}

impl ControlResponse for HeartbeatResponse {
    const API: i16 = api::HEARTBEAT;
}

impl ControlResponse for LeaveGroupResponse {
    const API: i16 = api::LEAVE_GROUP;

    /// Before version 3, only one member leaves, and its error becomes the error of the response.
    fn fit(&mut self, version: i16) {
        if version >= 3 {
            return;
        }
        if let Some(member) = self.members.drain(..).next()
            && self.error_code == 0
        {
            self.error_code = member.error_code;
        }
    }
}

impl ControlResponse for SyncGroupResponse {
    const API: i16 = api::SYNC_GROUP;

    fn fit(&mut self, version: i16) {
        if version < 5 {
            self.protocol_type = None;
            self.protocol_name = None;
        }
    }
}

impl ControlResponse for DescribeGroupsResponse {
    const API: i16 = api::DESCRIBE_GROUPS;

    fn fit(&mut self, version: i16) {
        for group in &mut self.groups {
            if version < 6 {
                group.error_message = None;
            }
            if version < 4 {
                for member in &mut group.members {
                    member.group_instance_id = None;
                }
            }
            if version < 3 {
                group.authorized_operations = super::control::NO_AUTHORIZED_OPERATIONS;
            }
        }
    }
}

impl ControlResponse for ListGroupsResponse {
    const API: i16 = api::LIST_GROUPS;

    fn fit(&mut self, version: i16) {
        for group in &mut self.groups {
            if version < 4 {
                group.group_state = StrBytes::default();
            }
            if version < 5 {
                group.group_type = StrBytes::default();
            }
        }
    }
}

impl ControlResponse for DeleteGroupsResponse {
    const API: i16 = api::DELETE_GROUPS;
}

impl ControlResponse for OffsetDeleteResponse {
    const API: i16 = api::OFFSET_DELETE;
}

impl ControlResponse for ConsumerGroupHeartbeatResponse {
    const API: i16 = api::CONSUMER_GROUP_HEARTBEAT;
}

impl ControlResponse for ConsumerGroupDescribeResponse {
    const API: i16 = api::CONSUMER_GROUP_DESCRIBE;

    fn fit(&mut self, version: i16) {
        if version < 1 {
            for member in self.groups.iter_mut().flat_map(|group| &mut group.members) {
                // This is the field's default, which means that the type is unknown.
                member.member_type = -1;
            }
        }
    }
}
