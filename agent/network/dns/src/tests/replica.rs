//! The serving process's copy of the agent's state.

use super::*;
use crate::process::{child, daemon};
use crate::snapshot;

#[tokio::test]
async fn the_copy_equals_the_original_after_any_number_of_changes() {
    let (dns, copy) = (Dns::new(), Dns(Arc::new(Resolver::new(config()).unwrap())));
    dns.configure(&[("hosts", "192.0.2.5 nas.test")]);
    dns.corefile(&[("a.override", "rewrite name disk.test nas.test")]);
    let send = |changes| {
        daemon::apply(&copy.0, &child::encode(&dns.0, changes).unwrap()).unwrap();
        let [sent, received] = [&dns, &copy].map(|dns| snapshot::encode(&dns.0.state.read()).unwrap());
        assert_eq!(String::from_utf8(received), String::from_utf8(sent));
    };
    let mut receiver = dns.0.changes.subscribe();
    send([Change::All].into());
    copy.expect(&[
        ("disk.test", RecordType::A, "192.0.2.5"),
        ("no.cluster.local", RecordType::A, "NXDOMAIN"),
    ])
    .await;

    let mut step = 0;
    for count in [1, 2, 7, 50, 3000, 4] {
        for _ in 0..count {
            step += 1;
            let (service, address) = (format!("s{}", step % 3), format!("10.42.0.{}", step % 251));
            let unless =
                |period: usize, value| if usize::is_multiple_of(step, period) { Value::Null } else { value };
            dns.service(&service, unless(11, json!({"clusterIPs": ["None"]})));
            dns.slice(&format!("e{}", step % 7), &service, unless(5, json!([{"addresses": [address]}])));
            dns.node("n", &format!("10.77.0.{}", step % 251));
        }
        let changes = child::next_changes(&mut receiver).await;
        assert_eq!(changes.contains(&Change::All), count == 3000);
        send(changes);
        for address in (0..251).map(|last| format!("10.42.0.{last}")) {
            assert_eq!(copy.reverse(&address).await, dns.reverse(&address).await);
        }
    }
}
