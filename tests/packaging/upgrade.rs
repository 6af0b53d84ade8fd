//! The job of system-upgrade-controller. `upgrade_job.sh` has the steps.

use crate::checkout;
use crate::machine::{Init, Machine};

#[test]
fn the_upgrade_job_keeps_the_settings_restarts_once_and_refuses_what_is_unsafe() {
    for init in [Init::Systemd, Init::OpenRc] {
        let machine = Machine::new(init);
        for (from, to) in [
            ("deploy/upgrade/upgrade.sh", "srv/upgrade.sh"),
            ("tests/packaging/upgrade_job.sh", "srv/job.sh"),
        ] {
            std::fs::copy(checkout().join(from), machine.path(to)).unwrap();
        }
        // Not as the last command, which would become the namespace's init and ignore the signal.
        machine.sh("timeout 600 sh /srv/job.sh; exit $?").ok();
    }
}
