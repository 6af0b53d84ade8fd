//! The store on real databases: what every store must do, several servers on
//! one database, databases that kine left, kine beside it.

use skiff_test_support::databases as support;

mod base;
mod beside;
mod conformance;
mod failover;
mod faults;
mod galera;
mod generators;
mod group;
mod hosts;
mod kine;
mod mended;
mod own_account;
mod parameters;
mod reading;
mod servers;
mod space;
mod takeover;
mod tls;
mod vanished;
mod vendors;
mod workload;

/// Runs tests on every kind of database; `make test-all` leaves MySQL, whose dialect is nearly
/// MariaDB's, to `make soak`.
macro_rules! on_each {
    ($($name:ident)*) => {
        $crate::on_each! { @kind sqlite Sqlite $($name)* }
        $crate::on_each! { @kind postgres Postgres $($name)* }
        $crate::on_each! { @kind mariadb MariaDb $($name)* }
        $crate::on_each! { @kind mysql_soak MySql $(#[ignore = "run by make soak"] $name)* }
    };
    (@kind $module:ident $kind:ident $($(#[$attribute:meta])* $name:ident)*) => {
        mod $module {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            $(#[$attribute])*
            async fn $name() {
                super::$name($crate::base::Base::new($crate::base::Kind::$kind).await).await;
            })*
        }
    };
}
pub(crate) use on_each;
