//! Snapshots of a store in folders and in the buckets of a real S3 server, and what may go
//! wrong with them.

mod bucket;
mod folder;
mod listing;
mod mock;
mod providers;
mod relay;
mod support;
mod trouble;
