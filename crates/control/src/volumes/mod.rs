//! Rules for the data that replicas write.

pub(crate) mod backup;
pub(crate) mod loads;
pub(crate) mod local_data;
pub(crate) mod writers;
