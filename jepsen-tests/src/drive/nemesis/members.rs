//! Members that leave for good, and new ones that take their places.

use async_trait::async_trait;
use skiff_test_support::Fault;
use skiff_test_support::cluster::retry;
use skiff_test_support::damage::{damage, data_files};
use skiff_test_support::pb::etcdserverpb::{MemberAddRequest, MemberListRequest, MemberRemoveRequest};

use super::{Scene, Strike};

/// Removes a member, loses its disk, and adds another one at the same place.
#[derive(Default)]
pub(super) struct Replace {
    victim: Option<usize>,
}

#[async_trait]
impl Strike for Replace {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        // Whoever is not back yet is needed now.
        scene.fleet.settle().await?;
        let victim = scene.victim();
        self.victim = Some(victim);
        leave(scene, victim).await?;
        Ok(scene.names(&[victim]))
    }

    async fn end(&mut self, scene: &mut Scene) -> Result<(), Fault> {
        match self.victim {
            Some(victim) => join(scene, victim).await,
            None => Ok(()),
        }
    }
}

/// A member whose files are damaged while it is down. It may refuse to start, but never say anything wrong; in
/// the end it is replaced, as by somebody who trusts its disk no more.
#[derive(Default)]
pub(super) struct Rot {
    victim: Option<usize>,
}

#[async_trait]
impl Strike for Rot {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        scene.fleet.settle().await?;
        let shared = scene.shared.clone();
        // What the end of a log loses without a trace, the others have.
        let _closed = shared.gate.write().await;
        scene.fleet.settle().await?;
        let victim = scene.victim();
        self.victim = Some(victim);
        let Scene { fleet, rng, .. } = scene;
        let machine = &mut fleet.machines[victim];
        machine.member.kill();
        let data = machine.dir().join("data");
        let file = rng.pick(&data_files(&data)?).clone();
        let damage = damage(rng, &file)?;
        machine.member.start()?;
        let outcome =
            if machine.member.ready().await.is_ok() { "it serves requests" } else { "it refuses to start" };
        let name = file.strip_prefix(&data).unwrap_or(&file).display();
        Ok(format!("{damage:?} {name} of {}: {outcome}", machine.member.name()))
    }

    async fn end(&mut self, scene: &mut Scene) -> Result<(), Fault> {
        let Some(victim) = self.victim else { return Ok(()) };
        leave(scene, victim).await?;
        join(scene, victim).await
    }
}

/// Has a member removed, and its disk lost.
async fn leave(scene: &mut Scene, victim: usize) -> Result<(), Fault> {
    let client = scene.fleet.administer((victim + 1) % scene.fleet.machines.len());
    let machine = &mut scene.fleet.machines[victim];
    let all = retry(|| client.member_list(MemberListRequest { linearizable: true })).await?;
    let url = machine.member.peer_url();
    let gone = all.members.iter().find(|member| member.peer_ur_ls.contains(&url));
    let id = gone.ok_or_else(|| format!("no member found at {url}: {all:?}"))?.id;
    removed(&client, id).await?;
    machine.member.kill();
    machine.forget()
}

/// Has a new member take the place of one that has left.
async fn join(scene: &mut Scene, victim: usize) -> Result<(), Fault> {
    let client = scene.fleet.administer((victim + 1) % scene.fleet.machines.len());
    let url = scene.fleet.machines[victim].member.peer_url();
    added(&client, &url).await?;
    let cluster = scene.fleet.initial_cluster();
    let member = &mut scene.fleet.machines[victim].member;
    let options = member.options_mut();
    options.existing = true;
    options.initial_cluster = cluster;
    member.start()?;
    member.ready().await
}

/// Removes a member. A call that seemed to fail may have done it.
async fn removed(client: &skiff_test_support::Client, id: u64) -> Result<(), Fault> {
    let remove = || async {
        match client.member_remove(MemberRemoveRequest { id }).await {
            Err(status) if status.code() != tonic::Code::NotFound => Err(status),
            _ => Ok(()),
        }
    };
    retry(remove).await
}

/// Adds a member, if a call that seemed to fail has not done it.
async fn added(client: &skiff_test_support::Client, url: &String) -> Result<(), Fault> {
    let add = || async {
        let all = client.member_list(MemberListRequest { linearizable: true }).await?;
        if all.members.iter().any(|member| member.peer_ur_ls.contains(url)) {
            return Ok(());
        }
        let request = MemberAddRequest { peer_ur_ls: vec![url.clone()], is_learner: false };
        client.member_add(request).await.map(drop)
    };
    retry(add).await
}
