//! Which server leads what, found out as an operator would.

use std::fmt;

use serde_json::{Value, json};
use skiff_test_support::Fault;
use skiff_testbed::text;

use super::fleet::{AGENTS, Fleet, SERVER_DIR, SERVERS, VIP, address, node_name};

pub(super) const CONTROLLERS_LEASE: &str =
    "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    RaftLeader,
    Controllers,
    VirtualAddress,
    /// An agent's load balancer sends its connections there.
    Agent,
}

impl Role {
    pub(super) const ALL: [Role; 4] =
        [Role::RaftLeader, Role::Controllers, Role::VirtualAddress, Role::Agent];
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::RaftLeader => "Raft leader",
            Role::Controllers => "controllers",
            Role::VirtualAddress => "address",
            Role::Agent => "agent",
        })
    }
}

/// The roles that a cluster has, each with its server.
pub(super) struct Roles(Vec<(Role, u8)>);

impl Roles {
    /// Fails while a leading role has no server, or more than one. `lease` is [`CONTROLLERS_LEASE`].
    pub(super) fn find(fleet: &Fleet<'_>, lease: &Value) -> Result<Roles, Fault> {
        let mut roles = Vec::new();
        let mut find = |role: Role, has: &dyn Fn(u8) -> Result<bool, Fault>| -> Result<(), Fault> {
            let holders = SERVERS
                .into_iter()
                .filter_map(|server| has(server).map(|has| has.then_some(server)).transpose());
            match holders.collect::<Result<Vec<u8>, _>>()?[..] {
                [server] => roles.push((role, server)),
                ref holders => {
                    return Err(format!("the role \"{role}\" is held by the servers {holders:?}").into());
                }
            }
            Ok(())
        };
        if fleet.database.is_none() {
            find(Role::RaftLeader, &|server| {
                let status = etcd(fleet, server, "maintenance/status", &json!({}))?;
                Ok(status["leader"] == status["header"]["member_id"])
            })?;
        }
        find(Role::Controllers, &|server| {
            Ok(text(&lease["spec"]["holderIdentity"]).starts_with(&node_name(server)))
        })?;
        if fleet.config.vip {
            let show = format!("ip -o address show to {}", address(VIP));
            find(Role::VirtualAddress, &|server| Ok(!fleet.script(server, &show)?.is_empty()))?;
        }
        for agent in AGENTS {
            // Tunnels and health checks go to every server alike, the workload's connections to one.
            let sockets = fleet.script(agent, "ss -Htn state established")?;
            let connections = |server: &u8| sockets.matches(&format!("{}:6443", address(*server))).count();
            roles.extend(SERVERS.into_iter().max_by_key(connections).map(|server| (Role::Agent, server)));
        }
        roles.dedup();
        Ok(Roles(roles))
    }

    pub(super) fn holder(&self, role: Role) -> Option<u8> {
        self.0.iter().find(|(held, _)| *held == role).map(|(_, server)| *server)
    }

    pub(super) fn of(&self, host: u8) -> Vec<Role> {
        self.0.iter().filter(|(_, server)| *server == host).map(|(role, _)| *role).collect()
    }

    /// A host's name with its roles.
    pub(super) fn describe(&self, host: u8) -> String {
        let roles: Vec<String> = self.of(host).iter().map(Role::to_string).collect();
        if roles.is_empty() { node_name(host) } else { format!("{} ({})", node_name(host), roles.join(", ")) }
    }
}

/// Calls the JSON gateway of a server's embedded datastore.
pub(super) fn etcd(fleet: &Fleet<'_>, server: u8, method: &str, request: &Value) -> Result<Value, Fault> {
    let script = format!(
        ". {SERVER_DIR}/etcdctl.env; curl -sSf -m 10 --cacert $ETCDCTL_CACERT --cert $ETCDCTL_CERT \
         --key $ETCDCTL_KEY -d '{request}' https://127.0.0.1:2379/v3/{method}"
    );
    Ok(serde_json::from_str(&fleet.script(server, &script)?)?)
}
