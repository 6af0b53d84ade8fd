//! The scraper against fake kubelets, on a paused clock.

use async_trait::async_trait;
use bytes::Bytes;

use super::*;

/// Kubelets whose nodes use a quarter of a core.
struct Kubelets {
    boot: Instant,
    /// How long a node takes to respond; `None` if it refuses connections.
    delays: Mutex<HashMap<String, Option<Duration>>>,
    requests: Mutex<usize>,
}

#[async_trait]
impl KubeletClient for Kubelets {
    async fn send(&self, node: &str, _: Request) -> Result<Bytes, skiff_kube::Error> {
        *self.requests.lock() += 1;
        let delay = self.delays.lock().get(node).copied().unwrap_or(Some(Duration::ZERO));
        sleep(delay.ok_or_else(|| skiff_kube::Error::Transport("refused".to_owned()))?).await;
        let uptime = self.boot.elapsed();
        let (cpu, time) = (1000.0 + uptime.as_secs_f64() / 4.0, uptime.as_millis());
        Ok(format!("node_cpu_usage_seconds_total {cpu} {time}\nnode_memory_working_set_bytes 1 {time}\n")
            .into())
    }
}

struct Fixture {
    kubelets: Arc<Kubelets>,
    scraper: Scraper,
}

impl Fixture {
    fn new() -> Fixture {
        let kubelets =
            Arc::new(Kubelets { boot: Instant::now(), delays: Mutex::default(), requests: Mutex::default() });
        Fixture { scraper: Scraper::new(kubelets.clone()), kubelets }
    }

    fn set_delay(&self, node: &str, seconds: Option<u64>) {
        self.kubelets.delays.lock().insert(node.to_owned(), seconds.map(Duration::from_secs));
    }

    fn requests(&self) -> usize {
        *self.kubelets.requests.lock()
    }

    /// How many seconds a request takes, and the nodes in its response.
    async fn top<'a>(&self, nodes: &[&'a str]) -> (u64, Vec<&'a str>) {
        let began = Instant::now();
        self.scraper.refresh(&nodes.iter().map(|node| (*node, Vec::new())).collect()).await;
        let has_usage = |node: &&str| {
            let usage = self.scraper.read(node, Storage::node);
            usage.inspect(|usage| assert_eq!(usage.nano_cores, 250_000_000)).is_some()
        };
        (began.elapsed().as_secs(), nodes.iter().copied().filter(has_usage).collect())
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_are_scraped_only_on_request_and_requests_share_scrapes() {
    let fixture = Fixture::new();
    let (first, second) = tokio::join!(fixture.top(&["a"]), fixture.top(&["a"]));
    assert_eq!((first, second, fixture.requests()), ((1, vec!["a"]), (1, vec!["a"]), 2));
    assert_eq!((fixture.top(&["a"]).await, fixture.requests()), ((0, vec!["a"]), 2));
    sleep(CACHE_TTL).await;
    assert_eq!((fixture.top(&["a"]).await, fixture.requests()), ((0, vec!["a"]), 3));
    sleep(Duration::from_secs(3600)).await;
    assert_eq!(fixture.requests(), 3);
    assert_eq!((fixture.top(&["a"]).await, fixture.requests()), ((1, vec!["a"]), 5));
    fixture.scraper.retain(|_| false);
    assert_eq!(fixture.scraper.read("a", Storage::node), None);
}

#[tokio::test(start_paused = true)]
async fn a_result_that_lacks_a_pod_expires_sooner() {
    let (fixture, wanted) = (Fixture::new(), Wanted::from([("a", vec![ObjectKey::new("n", "new")])]));
    fixture.top(&["a"]).await;
    fixture.scraper.refresh(&wanted).await;
    sleep(SAMPLE_INTERVAL).await;
    fixture.top(&["a"]).await;
    assert_eq!(fixture.requests(), 2);
    fixture.scraper.refresh(&wanted).await;
    assert_eq!(fixture.requests(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_down_is_left_out_until_it_is_back() {
    let fixture = Fixture::new();
    assert_eq!(fixture.top(&["a", "b"]).await, (1, vec!["a", "b"]));
    for (delay, expected) in [(None, vec!["a"]), (Some(0), vec!["a", "b"])] {
        fixture.set_delay("b", delay);
        sleep(CACHE_TTL).await;
        assert_eq!(fixture.top(&["a", "b"]).await, (0, expected));
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_first_request_waits_for_a_slow_node() {
    let (fixture, nodes) = (Fixture::new(), ["a", "hung", "slow"]);
    fixture.set_delay("hung", Some(3600));
    fixture.set_delay("slow", Some(6));
    assert_eq!(fixture.top(&nodes).await, (MAX_WAIT.as_secs(), vec!["a"]));
    assert_eq!(fixture.top(&nodes).await, (0, vec!["a"]));
    for _ in 0..10 {
        sleep(Duration::from_secs(15)).await;
        assert_eq!(fixture.top(&nodes).await, (0, vec!["a", "slow"]));
    }
    fixture.set_delay("hung", Some(0));
    sleep(2 * MAX_AGE).await;
    assert_eq!(
        fixture.top(&nodes).await,
        (MAX_WAIT.as_secs(), vec!["a", "hung"]),
        "old metrics are not served"
    );
}

#[tokio::test(start_paused = true)]
async fn concurrency_is_bounded_and_hung_nodes_do_not_starve_the_others() {
    let fixture = Fixture::new();
    let names: Vec<String> = (0..2 * CONCURRENCY).map(|index| format!("hung-{index}")).collect();
    names.iter().for_each(|name| fixture.set_delay(name, Some(3600)));
    let mut nodes: Vec<&str> = names.iter().map(String::as_str).collect();
    fixture.top(&nodes).await;
    assert_eq!(fixture.requests(), CONCURRENCY);
    sleep(3 * SCRAPE_TIMEOUT).await;
    nodes.push("a");
    assert_eq!(fixture.top(&nodes).await, (1, vec!["a"]));
    assert_eq!(fixture.requests(), names.len() + SLOW_CONCURRENCY + 2);
}
