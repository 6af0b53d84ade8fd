//! The time zone of CronJobs that name none.

use skiff_test_support::Scratch;

use crate::api::good;
use crate::hosts::{Host, Lab, eventually};

/// Checks the UTC hour at which a CronJob for 03:00 was last due.
fn assert_due_at(host: &Host, name: &str, spec: &str, hour: &str) {
    good(host, &format!("create cronjob {name} --image=work --schedule=@yearly"), "");
    let patch = format!("patch cronjob {name} --type=merge --patch-file=/dev/stdin");
    good(host, &patch, &format!("spec: {{schedule: '0 3 * * *', {spec}}}"));
    good(
        host,
        &format!("{patch} --subresource=status"),
        "status: {lastScheduleTime: '2020-01-01T00:00:00Z'}",
    );
    eventually("the missed Job is started", || {
        match good(host, &format!("get cronjob {name} -o jsonpath={{.status.lastScheduleTime}}"), "") {
            time if time.ends_with(&format!("T{hour}:00:00Z")) => Ok(()),
            time => Err(time),
        }
    });
}

#[test]
fn cron_jobs_follow_the_host_unless_the_data_is_of_an_earlier_release() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    host.set("TZ", "JST-9".to_owned());
    host.start(&[]);
    host.ready();
    assert_due_at(&host, "new", "", "18");
    assert_due_at(&host, "explicit", "timeZone: Etc/UTC", "03");

    host.etcdctl("del /skiff/cluster/cronjob-host-zone").unwrap();
    let snapshot = host.dir.join("earlier.db").display().to_string();
    host.etcdctl(&format!("snapshot save {snapshot}")).unwrap();
    host.stop();
    host.start(&["--cluster-reset", "--cluster-reset-restore-path", &snapshot]);
    let (code, log) = host.ended();
    assert_eq!(code, Some(0), "{log}");
    host.start(&[]);
    host.ready();
    assert_due_at(&host, "restored", "", "03");
}
