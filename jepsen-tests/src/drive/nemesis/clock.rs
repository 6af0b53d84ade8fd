//! Clocks that jump.

use async_trait::async_trait;
use skiff_test_support::Fault;

use super::{Scene, Strike};

/// Seconds, either way: a little, and more than any timeout, lease or certificate lasts.
const JUMPS: [i64; 5] = [1, 15, 300, 7_200, 400 * 86_400];

/// Clocks of some servers are wrong for a while.
#[derive(Default)]
pub(super) struct Shift {
    victims: Vec<usize>,
}

#[async_trait]
impl Strike for Shift {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        self.victims = scene.victims();
        let mut details = Vec::new();
        for at in &self.victims {
            let jump = *scene.rng.pick(&JUMPS) * if scene.rng.chance(50) { 1 } else { -1 };
            let machine = &scene.fleet.machines[*at];
            machine.clock.as_ref().ok_or("the process was started with the real clock")?.ahead(jump)?;
            details.push(format!("{} {jump:+} s", machine.member.name()));
        }
        Ok(details.join(", "))
    }

    async fn end(&mut self, scene: &mut Scene) -> Result<(), Fault> {
        let mut clocks = self.victims.iter().filter_map(|at| scene.fleet.machines[*at].clock.as_ref());
        clocks.try_for_each(|clock| clock.ahead(0))
    }
}
