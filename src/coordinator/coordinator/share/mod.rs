//! Share groups (KIP-932): queues over a topic, whose records are locked and acknowledged singly.
//!
//! A *share-partition* is one group's progress in one partition. The partition's leader runs it,
//! and the *share coordinator* stores it. The members of the group are in [`super::group`].

pub use crate::format::share_state::{
    DeliveryState, Initialization, ShareKey, StateBatch, StateSummary, StoredState,
};

mod settings;
pub use settings::{Overridable, ShareGroupConfig, ShareSettings};

mod offset_reset;
pub use offset_reset::OffsetReset;

mod ranges;
pub use ranges::RangeMap;

mod state;
pub use state::{
    RANGES_PER_STATE, SHARE_STATES_MAX, ShareCoordinator, StateContext, StateError, StateRequest,
    below_cut, merge,
};

pub use crate::format::share_delivery::{Acknowledgement, Acquired, NamedPartition};

mod acknowledgement;
pub use acknowledgement::{AcknowledgeError, Acknowledgements};

mod partition;
pub use partition::{Demand, GivenUp, GivenUpCause, Outcomes, Owner, SPAN_MAX, SharePartition};

mod sessions;
pub use sessions::{Continued, Session, SessionError, SessionKey, SessionLimits, ShareSessions};
