//! Defines a cluster's members, their credentials, and the messages that they gossip.

pub mod autopilot;
pub mod coordinate;
pub mod enrolment;
pub mod event;
pub mod gossip_key;
pub mod invitation;
pub mod member;
pub mod name_claim;
pub mod remote_job;
