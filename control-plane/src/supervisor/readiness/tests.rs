use std::cell::Cell;

use tokio::time::sleep;

use super::monitor::Datastore;
use super::*;

#[derive(Default)]
struct FakeDatastore {
    read_seconds: Cell<u64>,
    down: Cell<bool>,
    read_only: Cell<bool>,
    faulty: Cell<bool>,
    term: Cell<u64>,
    writes: Cell<u32>,
}

impl Datastore for FakeDatastore {
    async fn reads(&self) -> bool {
        seconds(self.read_seconds.get()).await;
        !self.down.get()
    }

    async fn commits(&self) -> bool {
        self.writes.update(|writes| writes + 1);
        !self.read_only.get()
    }

    fn storage_fault(&self) -> Option<String> {
        self.faulty.get().then(|| "I/O error".to_owned())
    }

    fn reports_errors(&self) -> bool {
        self.read_only.get()
    }

    fn raft_term(&self) -> u64 {
        self.term.get()
    }
}

async fn seconds(count: u64) {
    sleep(Duration::from_secs(count)).await;
}

async fn monitored(test: impl AsyncFnOnce(&FakeDatastore, &Readiness)) {
    let (datastore, readiness) = (FakeDatastore::default(), Readiness::default());
    tokio::select! {
        biased;
        () = test(&datastore, &readiness) => {}
        () = readiness.monitor(&datastore, true) => unreachable!(),
    }
}

/// Whether it is serving, and whether the datastore is lost, so many seconds later.
async fn after(count: u64, readiness: &Readiness) -> (bool, bool) {
    seconds(count).await;
    (*readiness.serving.borrow(), *readiness.lost.borrow())
}

#[tokio::test(start_paused = true)]
async fn an_outage_ends_readiness_and_then_watches_and_only_a_commit_restores_readiness() {
    monitored(async |datastore, readiness| {
        assert_eq!((after(60, readiness).await, datastore.writes.get()), ((true, false), 0));
        datastore.down.set(true);
        assert_eq!(after(2, readiness).await, (true, false));
        assert_eq!(after(2, readiness).await, (false, false));
        assert_eq!(after(5, readiness).await, (false, true));
        datastore.down.set(false);
        datastore.read_only.set(true);
        assert_eq!(after(5, readiness).await, (false, false));
        datastore.read_only.set(false);
        assert_eq!(after(1, readiness).await, (true, false));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_datastore_costs_readiness_once() {
    monitored(async |datastore, readiness| {
        datastore.read_seconds.set(4);
        assert_eq!(after(5, readiness).await, (true, false));
        let serving = readiness.serving.subscribe();
        for latency in [0, 6, 1, 4, 0, 5].repeat(10) {
            datastore.read_seconds.set(latency);
            seconds(30).await;
        }
        assert!(!serving.has_changed().unwrap());
        datastore.read_seconds.set(0);
        seconds(310).await;
        datastore.read_seconds.set(3600);
        assert_eq!(after(4, readiness).await, (false, false), "the timeout is short again");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_election_keeps_watches_and_does_not_extend_the_timeout() {
    monitored(async |datastore, readiness| {
        let lost = readiness.lost.subscribe();
        for term in 1..4 {
            datastore.read_seconds.set(6);
            assert_eq!(after(4, readiness).await, (false, false));
            datastore.read_seconds.set(0);
            datastore.term.set(term);
            assert_eq!(after(3, readiness).await, (true, false));
        }
        assert!(!lost.has_changed().unwrap());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_lasting_storage_fault_or_refusal_of_writes_ends_readiness() {
    monitored(async |datastore, readiness| {
        for fault in [&datastore.faulty, &datastore.read_only] {
            fault.set(true);
            assert_eq!(after(2, readiness).await, (true, false));
            assert_eq!(after(20, readiness).await, (false, false));
            fault.set(false);
            assert_eq!(after(1, readiness).await, (true, false));
        }
    })
    .await;
}

#[tokio::test]
async fn probes_take_no_revision() {
    let records = crate::records::in_memory();
    let before = records.store().vitals().revision;
    assert!(records.reads().await && records.commits().await);
    assert_eq!(records.store().vitals().revision, before);
}
