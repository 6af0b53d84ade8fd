//! What happens to the database below the servers.

use async_trait::async_trait;
use skiff_test_support::Fault;

use super::{Scene, Strike};

/// SIGKILL; it is started again at the end.
pub(super) struct Kill;

#[async_trait]
impl Strike for Kill {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        let database = scene.fleet.database.as_mut().ok_or("the target has no database")?;
        tokio::task::block_in_place(|| database.kill());
        Ok(String::new())
    }

    async fn end(&mut self, scene: &mut Scene) -> Result<(), Fault> {
        if let Some(database) = scene.fleet.database.as_mut() {
            tokio::task::block_in_place(|| database.resume());
        }
        Ok(())
    }
}

/// Nothing gets through between some servers and the database, and nobody is told.
#[derive(Default)]
pub(super) struct Cut {
    victims: Vec<usize>,
}

impl Cut {
    fn silence(&self, scene: &Scene, silent: bool) {
        let ways = self.victims.iter().filter_map(|at| scene.fleet.machines[*at].way.as_ref());
        ways.for_each(|way| way.silence(silent));
    }
}

#[async_trait]
impl Strike for Cut {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        self.victims = scene.victims();
        self.silence(scene, true);
        Ok(format!("from {}", scene.names(&self.victims)))
    }

    async fn end(&mut self, scene: &mut Scene) -> Result<(), Fault> {
        self.silence(scene, false);
        Ok(())
    }
}
