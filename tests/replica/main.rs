//! The replication layer against models of the controller, the leaders and the network.
