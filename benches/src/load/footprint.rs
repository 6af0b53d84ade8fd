//! What a server on this machine holds while a load goes on: its growth curve.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::gauge::{self, mebibytes};

/// Time between two looks.
const STEP: Duration = Duration::from_secs(1);
/// Points of a curve, at most; neighbours become one where there would be more.
const POINTS: usize = 32;

/// What to look at.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gauged {
    /// The server's process.
    pub pid: Option<u32>,
    /// Where it keeps its data.
    pub data_dir: Option<PathBuf>,
}

/// The most that was seen since the point before.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Footprint {
    /// Since the run began.
    pub second: f64,
    /// Resident memory.
    pub memory_mib: Option<f64>,
    /// The data directory.
    pub disk_mib: Option<f64>,
}

impl Footprint {
    fn and(self, later: Self) -> Self {
        let most = |a: Option<f64>, b| a.into_iter().chain(b).reduce(f64::max);
        Self {
            second: later.second,
            memory_mib: most(self.memory_mib, later.memory_mib),
            disk_mib: most(self.disk_mib, later.disk_mib),
        }
    }
}

impl Gauged {
    /// Looks once.
    ///
    /// # Errors
    /// A sentence: the process or the directory is not there.
    pub(super) fn look(&self, start: Instant) -> Result<Footprint, String> {
        Ok(Footprint {
            second: start.elapsed().as_secs_f64(),
            memory_mib: self.pid.map(gauge::memory).transpose()?.map(|(now, _)| mebibytes(now)),
            disk_mib: self.data_dir.as_deref().map(gauge::disk).transpose()?.map(mebibytes),
        })
    }

    /// Looks every second; ends where there is nothing to look at, as when the server has ended.
    pub(super) async fn follow(&self, start: Instant, curve: &mut Curve) {
        while *self != Self::default()
            && let Ok(seen) = self.look(start)
        {
            curve.add(seen);
            tokio::time::sleep(STEP).await;
        }
    }
}

/// Footprints over time, in bounded memory.
#[derive(Debug, Default)]
pub(super) struct Curve {
    pub(super) points: Vec<Footprint>,
    looks: usize,
    /// How often neighbours became one.
    halved: u32,
}

impl Curve {
    fn add(&mut self, seen: Footprint) {
        if self.looks >> self.halved == POINTS {
            self.points = self.points.chunks_exact(2).map(|pair| pair[0].and(pair[1])).collect();
            self.halved += 1;
        }
        match self.points.get_mut(self.looks >> self.halved) {
            Some(point) => *point = point.and(seen),
            None => self.points.push(seen),
        }
        self.looks += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_curve_has_few_points_and_keeps_its_peak() {
        let mut curve = Curve::default();
        for second in 0..3600 {
            let memory_mib = Some(if second == 1000 { 9.0 } else { 1.0 });
            curve.add(Footprint { second: second.into(), memory_mib, disk_mib: None });
        }
        assert!((POINTS / 2..=POINTS).contains(&curve.points.len()));
        let peaks = curve.points.iter().filter(|point| point.memory_mib == Some(9.0));
        assert_eq!(peaks.map(|point| point.second).collect::<Vec<_>>(), [1023.0]);
    }
}
