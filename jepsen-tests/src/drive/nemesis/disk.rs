//! Disks that are slow or full.

use std::path::PathBuf;

use async_trait::async_trait;
use skiff_test_support::Fault;
use skiff_test_support::disk::{SlowDisk, leave_free};

use super::{Scene, Strike};

/// A disk that takes few writes of one member.
#[derive(Default)]
pub(super) struct Slow {
    by_kernel: Option<SlowDisk>,
    by_itself: Option<usize>,
}

#[async_trait]
impl Strike for Slow {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        scene.fleet.revive()?;
        let writes = 2 + scene.rng.below(30) as u32;
        let victim = scene.victim();
        let machine = &scene.fleet.machines[victim];
        // Another fault may have killed it.
        let Some(pid) = machine.member.pid() else { return Ok("of no member".to_owned()) };
        match scene.fleet.disks.get(victim) {
            Some(disk) => {
                disk.slow_down(writes);
                self.by_itself = Some(victim);
            }
            None => self.by_kernel = Some(SlowDisk::new(pid, &machine.dir(), writes)?),
        }
        Ok(format!("of {}: {writes} writes per second", machine.member.name()))
    }

    async fn end(&mut self, scene: &mut Scene) -> Result<(), Fault> {
        self.by_kernel = None;
        if let Some(victim) = self.by_itself.take() {
            scene.fleet.disks[victim].slow_down(0);
        }
        Ok(())
    }
}

/// A disk without room.
#[derive(Default)]
pub(super) struct Full(Option<PathBuf>);

#[async_trait]
impl Strike for Full {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        let victim = scene.victim();
        let machine = &scene.fleet.machines[victim];
        let dir = machine.dir();
        self.0 = Some(tokio::task::block_in_place(|| leave_free(&dir, 0))?);
        Ok(format!("of {}", machine.member.name()))
    }

    async fn end(&mut self, _scene: &mut Scene) -> Result<(), Fault> {
        match self.0.take() {
            Some(filler) => Ok(std::fs::remove_file(filler)?),
            None => Ok(()),
        }
    }
}
