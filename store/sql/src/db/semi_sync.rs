//! MariaDB's commits that succeed without the semi-synchronous replica.
//!
//! `KILL` ends the wait for the replica, and with `AFTER_SYNC` the commit may still succeed. Only the server's count of
//! such commits tells, so a session notes it when it opens, and compares after each commit.

/// Marks a session on a semi-synchronous server, MySQL's too.
pub(super) const SET_UP: &str = "SET @skiff_semi_sync = 1 /*M!100303 , @skiff_no_tx = (SELECT variable_value + 0 FROM \
     information_schema.global_status WHERE variable_name = 'RPL_SEMI_SYNC_MASTER_NO_TX') */";

/// Has a row if the count has changed, unless the server has fallen back to asynchronous replication as configured.
pub(super) const UNCONFIRMED: &str = "SELECT COUNT(*) FROM information_schema.global_status WHERE variable_name LIKE \
     'RPL_SEMI_SYNC_MASTER%' HAVING SUM(variable_name LIKE '%NO_TX' AND variable_value <> @skiff_no_tx) AND \
     SUM(variable_name LIKE '%STATUS' AND variable_value = 'ON') AND (@@global.rpl_semi_sync_master_wait_no_slave OR \
     SUM(variable_name LIKE '%CLIENTS' AND variable_value <> '0'))";
