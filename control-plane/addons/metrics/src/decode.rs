//! Reads a kubelet's `/metrics/resource`, which is in Prometheus's text format.
//!
//! Upstream: `pkg/scraper/client/resource` of metrics-server.

use std::collections::BTreeMap;

use skiff_kube::ObjectKey;

/// Why a response cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("the response is not UTF-8")]
    NotText,
    #[error("line {0} of the response is not a valid sample")]
    Line(usize),
    #[error("the response lacks the node's CPU or memory usage; see the kubelet's log")]
    NoNode,
}

/// A reading of a node or a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Point {
    /// When the CPU counter was read, in Unix milliseconds by the node's clock.
    pub(crate) time: i64,
    /// When a container started, likewise. It identifies one run of the container.
    pub(crate) start: Option<i64>,
    /// Cumulative.
    pub(crate) cpu_nanos: u64,
    /// The working set.
    pub(crate) memory_bytes: u64,
}

/// One scrape of a node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) node: Point,
    /// By container name. A pod is left out if one of its containers lacks a value.
    pub(crate) pods: BTreeMap<ObjectKey, BTreeMap<String, Point>>,
}

#[derive(Default)]
struct PartialPoint {
    time: Option<i64>,
    start: Option<i64>,
    cpu_nanos: u64,
    memory_bytes: u64,
}

impl PartialPoint {
    /// Runtimes report zeros for a container that is exiting.
    fn complete(&self) -> Option<Point> {
        let PartialPoint { time, start, cpu_nanos, memory_bytes } = *self;
        (cpu_nanos > 0 && memory_bytes > 0).then_some(Point { time: time?, start, cpu_nanos, memory_bytes })
    }
}

#[derive(Clone, Copy)]
enum Family {
    Cpu,
    Memory,
    Start,
}

/// What follows a metric's name on its line.
#[derive(Default)]
struct Sample<'a> {
    namespace: &'a str,
    pod: &'a str,
    container: &'a str,
    value: f64,
    time: Option<i64>,
}

impl<'a> Sample<'a> {
    fn parse(text: &'a str) -> Option<Sample<'a>> {
        let mut sample = Sample::default();
        let rest = match text.trim_start().strip_prefix('{') {
            Some(labels) => sample.read_labels(labels)?,
            None => text,
        };
        let mut words = rest.split_whitespace();
        sample.value = words.next()?.parse().ok()?;
        sample.time = words.next().map(str::parse).transpose().ok()?;
        Some(sample)
    }

    /// Returns what follows the closing brace. Escapes stay as they are: no object's name has one.
    fn read_labels(&mut self, mut text: &'a str) -> Option<&'a str> {
        loop {
            text = text.trim_start_matches([',', ' ']);
            if let Some(rest) = text.strip_prefix('}') {
                return Some(rest);
            }
            let (name, quoted) = text.split_once("=\"")?;
            let mut is_escaped = false;
            let end = quoted.bytes().position(|byte| {
                let is_end = byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                is_end
            })?;
            match name {
                "namespace" => self.namespace = &quoted[..end],
                "pod" => self.pod = &quoted[..end],
                "container" => self.container = &quoted[..end],
                _ => {}
            }
            text = &quoted[end + 1..];
        }
    }

    /// A value that is negative or not finite counts as missing.
    fn store(&self, family: Family, point: &mut PartialPoint) {
        let scaled = |factor: f64| if self.value.is_finite() { (self.value * factor).round() } else { 0.0 };
        match family {
            Family::Cpu => (point.cpu_nanos, point.time) = (scaled(1e9) as u64, self.time),
            Family::Memory => point.memory_bytes = scaled(1.0) as u64,
            Family::Start => point.start = Some(scaled(1e3) as i64),
        }
    }
}

pub(crate) fn decode(body: &[u8]) -> Result<Batch, DecodeError> {
    let text = str::from_utf8(body).map_err(|_| DecodeError::NotText)?;
    let mut node = PartialPoint::default();
    let mut pods: BTreeMap<(&str, &str), BTreeMap<&str, PartialPoint>> = BTreeMap::new();
    for (index, line) in text.lines().enumerate() {
        let (name, rest) = line.split_at(line.find(['{', ' ', '\t']).unwrap_or(line.len()));
        let (is_node, family) = match name {
            "node_cpu_usage_seconds_total" => (true, Family::Cpu),
            "node_memory_working_set_bytes" => (true, Family::Memory),
            "container_cpu_usage_seconds_total" => (false, Family::Cpu),
            "container_memory_working_set_bytes" => (false, Family::Memory),
            "container_start_time_seconds" => (false, Family::Start),
            _ => continue,
        };
        let sample = Sample::parse(rest).ok_or(DecodeError::Line(index + 1))?;
        let point = match is_node {
            true => &mut node,
            false => {
                pods.entry((sample.namespace, sample.pod)).or_default().entry(sample.container).or_default()
            }
        };
        sample.store(family, point);
    }
    let pods = pods.into_iter().filter_map(|((namespace, name), containers)| {
        let containers =
            containers.into_iter().map(|(name, point)| Some((name.to_owned(), point.complete()?)));
        Some((ObjectKey::new(namespace, name), containers.collect::<Option<_>>()?))
    });
    Ok(Batch { node: node.complete().ok_or(DecodeError::NoNode)?, pods: pods.collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: &str = "# TYPE node_cpu_usage_seconds_total counter\r\nnode_cpu_usage_seconds_total 12.5 1000\r\n\
                        node_memory_working_set_bytes 1.048576e+06 1000\r\nresource_scrape_error 0\r\n";

    #[test]
    fn only_pods_with_all_values_are_kept() {
        let containers = r#"
container_cpu_usage_seconds_total{container="c",namespace="n",pod="whole"} 0.000000007 2000
container_memory_working_set_bytes{pod="whole",id="}\"\\",namespace="n",container="c",} 4096 2001
container_start_time_seconds{container="c",namespace="n",pod="whole"} 1.5
container_cpu_usage_seconds_total{container="c",namespace="n",pod="partial"} 1 2000
container_memory_working_set_bytes{container="c",namespace="n",pod="partial"} 1 2000
container_start_time_seconds{container="d",namespace="n",pod="partial"} 1
container_cpu_usage_seconds_total{container="c",namespace="n",pod="infinite"} +Inf 2000
container_memory_working_set_bytes{container="c",namespace="n",pod="infinite"} 1 2000
container_cpu_usage_seconds_total{container="c",namespace="n",pod="negative"} 1 2000
container_memory_working_set_bytes{container="c",namespace="n",pod="negative"} -1 2000
container_cpu_usage_seconds_total{container="c",namespace="n",pod="timeless"} 1
container_memory_working_set_bytes{container="c",namespace="n",pod="timeless"} 1
"#;
        let whole = Point { time: 2000, start: Some(1500), cpu_nanos: 7, memory_bytes: 4096 };
        let expected = Batch {
            node: Point { time: 1000, start: None, cpu_nanos: 12_500_000_000, memory_bytes: 1 << 20 },
            pods: [(ObjectKey::new("n", "whole"), [("c".to_owned(), whole)].into())].into(),
        };
        assert_eq!(decode(format!("{NODE}{containers}").as_bytes()), Ok(expected));
    }

    #[test]
    fn a_broken_response_is_refused_with_its_cause() {
        assert_eq!(decode(b"\xff"), Err(DecodeError::NotText));
        assert_eq!(decode(b"resource_scrape_error 1\n"), Err(DecodeError::NoNode));
        for rest in ["", "{", "{pod=\"é", "{pod=\"\\\"} 1", "{} x", " 1 1.5", "{pod=p} 1"] {
            let text = format!("{NODE}container_start_time_seconds{rest}");
            assert_eq!(decode(text.as_bytes()), Err(DecodeError::Line(5)), "{rest}");
        }
    }
}
