//! Processes that die or hang.

use async_trait::async_trait;
use skiff_test_support::Fault;

use super::{Scene, Strike};
use point::Point;

/// The names of the places: the harness links nothing of the product.
#[allow(dead_code, unreachable_pub)]
#[path = "../../../../store/src/failpoint/point.rs"]
mod point;

/// What tells a debug build where to end.
const VARIABLE: &str = "FAILPOINTS";

/// SIGKILL; they are started again at the end.
#[derive(Default)]
pub(super) struct Kill {
    victims: Vec<usize>,
}

#[async_trait]
impl Strike for Kill {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        // A server that ended by itself before is no victim.
        scene.fleet.revive()?;
        self.victims = scene.victims();
        for at in &self.victims {
            scene.fleet.machines[*at].member.kill();
        }
        Ok(scene.names(&self.victims))
    }

    async fn end(&mut self, scene: &mut Scene) -> Result<(), Fault> {
        for at in &self.victims {
            let member = &mut scene.fleet.machines[*at].member;
            if member.pid().is_none() {
                member.start()?;
            }
        }
        Ok(())
    }
}

/// SIGKILL, and what was not synced is gone.
#[derive(Default)]
pub(super) struct Power(Kill);

#[async_trait]
impl Strike for Power {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        let names = self.0.begin(scene).await?;
        let pages: usize = self.0.victims.iter().map(|at| scene.fleet.disks[*at].lose_power()).sum();
        Ok(format!("of {names}: {pages} pages lost"))
    }

    async fn end(&mut self, scene: &mut Scene) -> Result<(), Fault> {
        self.0.end(scene).await
    }
}

/// A server that ends by itself at a failpoint; it is started again at the end.
#[derive(Default)]
pub(super) struct CutShort {
    victim: Option<usize>,
}

#[async_trait]
impl Strike for CutShort {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        scene.fleet.revive()?;
        let with_database = !scene.fleet.target.is_cluster();
        let points: Vec<Point> =
            Point::ALL.iter().copied().filter(|point| point.needs_database() == with_database).collect();
        let point = *scene.rng.pick(&points);
        // Some are rare, and some come with every write.
        let spared = *scene.rng.pick(&[0, 0, 1, 10, 100, 500]);
        let action = if spared == 0 { "return".to_owned() } else { format!("{spared}*off->return") };
        let victim = scene.victim();
        self.victim = Some(victim);
        let member = &mut scene.fleet.machines[victim].member;
        member.kill();
        member.options_mut().environment.push((VARIABLE, format!("{}={action}", point.name())));
        member.start()?;
        Ok(format!("{} of {} after {spared}", point.name(), member.name()))
    }

    async fn end(&mut self, scene: &mut Scene) -> Result<(), Fault> {
        let Some(victim) = self.victim else { return Ok(()) };
        let member = &mut scene.fleet.machines[victim].member;
        member.options_mut().environment.retain(|(name, _)| *name != VARIABLE);
        // It may never have come there.
        member.kill();
        member.start()
    }
}

/// SIGSTOP, and SIGCONT at the end.
#[derive(Default)]
pub(super) struct Pause {
    victims: Vec<usize>,
}

#[async_trait]
impl Strike for Pause {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        self.victims = scene.victims();
        for at in &self.victims {
            scene.fleet.machines[*at].member.freeze(true);
        }
        Ok(scene.names(&self.victims))
    }

    async fn end(&mut self, scene: &mut Scene) -> Result<(), Fault> {
        for at in &self.victims {
            scene.fleet.machines[*at].member.freeze(false);
        }
        Ok(())
    }
}
