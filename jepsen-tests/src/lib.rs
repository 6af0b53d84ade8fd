//! Consistency shown by experiment: what clients of an etcd endpoint saw while it was
//! attacked, and whether a correct store could have shown them that.
//!
//! [`history`] is what was done and answered, as a file that can be judged again; [`check`]
//! judges it; [`report`] shows it to people. [`cluster`] has the history and the checkers of a whole
//! Kubernetes cluster, and [`failover`] reads the outages from a run whose database failed over.

pub mod check;
pub mod cluster;
pub mod failover;
pub mod history;
pub mod report;
