//! What a Node says of its server's etcd member, and whether it asks for its removal. K3s:
//! `pkg/etcd/metadata_controller.go`, and `setEtcdStatusCondition` of `pkg/etcd/etcd.go`.

use skiff_kube::core::Node;
use skiff_kube::{Object, conditions};
use skiff_store::pb::etcdserverpb as pb;

use crate::join::ServerUrl;
use crate::node_roles::{CONTROL_PLANE, ETCD};

const FINALIZER: &str = "wrangler.cattle.io/managed-etcd-controller";
/// On every Node in a restored K3s datastore. Nothing else would remove it.
const K3S_NODE_FINALIZER: &str = "wrangler.cattle.io/node";
const ANNOTATION_PREFIX: &str = "etcd.k3s.cattle.io/";
const NAME: &str = "etcd.k3s.cattle.io/node-name";
const ADDRESS: &str = "etcd.k3s.cattle.io/node-address";
const REMOVE: &str = "etcd.k3s.cattle.io/remove";
const REMOVED_NAME: &str = "etcd.k3s.cattle.io/removed-node-name";
const CONDITION: &str = "EtcdIsVoter";

/// A Node's relation to the embedded datastore.
#[derive(Clone, Copy)]
pub(super) enum Membership<'a> {
    /// It is an agent's, or its server is not meant to have a member.
    Unrelated,
    Unjoined,
    Member {
        name: &'a str,
        member: &'a pb::Member,
        is_reachable: bool,
    },
}

/// Whether a Node may have the annotations of a present or former member. It saves decoding every agent's.
pub(super) fn may_name_a_member(json: &[u8]) -> bool {
    std::str::from_utf8(json).is_ok_and(|json| json.contains(ANNOTATION_PREFIX))
}

fn is_annotated(node: &Node) -> bool {
    node.annotation(REMOVE).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Whether its server is to be removed. A request is for the member that the Node names: one that has joined since,
/// or after a restore, stays.
pub(super) fn requests_removal(node: &Node, membership: Membership<'_>) -> bool {
    let is_deleted = node.is_deleting() && node.has_finalizer(FINALIZER);
    match membership {
        Membership::Unrelated => is_deleted,
        Membership::Unjoined => is_deleted || is_annotated(node) && node.annotation(NAME).is_some(),
        Membership::Member { name, .. } => {
            let named = node.annotation(NAME).or(node.annotation(REMOVED_NAME));
            (is_deleted || is_annotated(node)) && named.is_none_or(|named| named == name)
        }
    }
}

/// Adds the finalizer if it `is_needed`; from a deleted Node, removes K3s's finalizers.
pub(super) fn set_finalizers(node: &mut Node, is_needed: bool) {
    if node.is_deleting() {
        if let Some(finalizers) = &mut node.metadata.finalizers {
            finalizers.retain(|name| name != FINALIZER && name != K3S_NODE_FINALIZER);
        }
    } else if is_needed && !node.has_finalizer(FINALIZER) {
        node.metadata.finalizers.get_or_insert_default().push(FINALIZER.to_owned());
    }
}

/// Removes the roles and the finalizer from the Node of a former server that is now an agent.
pub(super) fn demote(node: &mut Node) {
    if node.has_finalizer(FINALIZER) {
        node.metadata.finalizers.iter_mut().for_each(|all| all.retain(|name| name != FINALIZER));
        node.metadata
            .labels
            .iter_mut()
            .for_each(|all| all.retain(|key, _| key != CONTROL_PLANE && key != ETCD));
    }
}

/// Records the member. A request for removal is withdrawn unless it `is_pending`: it was refused, or is for an
/// earlier member.
pub(super) fn set_annotations(node: &mut Node, membership: Membership<'_>, is_pending: bool) {
    let is_annotated = is_annotated(node);
    let mut annotations = node.metadata.annotations.clone().unwrap_or_default();
    annotations.remove(ADDRESS);
    let former = annotations.remove(NAME);
    if let Membership::Member { name, member, .. } = membership {
        let url = member.peer_ur_ls.first().and_then(|url| ServerUrl::parse(url).ok());
        annotations.extend(url.map(|url| (ADDRESS.to_owned(), url.host().to_owned())));
        annotations.insert(NAME.to_owned(), name.to_owned());
        annotations.remove(REMOVED_NAME);
        if is_annotated && !is_pending {
            annotations.insert(REMOVE.to_owned(), "false".to_owned());
        }
    } else if let Some(former) = former {
        annotations.insert(REMOVED_NAME.to_owned(), former);
    }
    if !annotations.is_empty() || node.metadata.annotations.is_some() {
        node.metadata.annotations = Some(annotations);
    }
}

/// Sets `EtcdIsVoter`. Its heartbeat time is that of its last change, so that an idle cluster writes nothing.
pub(super) fn set_condition(node: &mut Node, membership: Membership<'_>) {
    let current = node.status.as_ref().and_then(|status| conditions::find(&status.conditions, CONDITION));
    let (status, reason, message) = match membership {
        Membership::Unrelated => {
            if let Some(status) = &mut node.status {
                conditions::remove(&mut status.conditions, CONDITION);
            }
            return;
        }
        Membership::Unjoined if current.is_none() && node.label(ETCD).is_none() => return,
        Membership::Unjoined => ("False", "NotAMember", "Node is not a member of the etcd cluster"),
        Membership::Member { member, .. } if member.is_learner => {
            ("False", "MemberIsLearner", "Node has not been promoted to voting member of the etcd cluster")
        }
        Membership::Member { is_reachable: false, .. } => {
            ("False", "Unhealthy", "The etcd leader cannot reach this member")
        }
        Membership::Member { .. } => {
            ("True", "MemberNotLearner", "Node is a voting member of the etcd cluster")
        }
    };
    if current.is_none_or(|current| current.status != status || current.reason.as_deref() != Some(reason)) {
        let all = &mut node.status.get_or_insert_default().conditions;
        conditions::set(all, CONDITION, status, reason, message).last_heartbeat_time =
            Some(skiff_kube::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_for_the_member_that_the_node_names() {
        let member =
            pb::Member { peer_ur_ls: vec!["https://[fd00::1]:2380".to_owned()], ..Default::default() };
        let [old, new] =
            ["a-1", "a-2"].map(|name| Membership::Member { name, member: &member, is_reachable: true });
        let mut node = Node::default();
        set_finalizers(&mut node, true);
        set_annotations(&mut node, old, false);
        assert_eq!([NAME, ADDRESS].map(|key| node.annotation(key)), [Some("a-1"), Some("fd00::1")]);
        assert!(!requests_removal(&node, old));

        let mut deleted = node.clone();
        deleted.metadata.deletion_timestamp = Some(skiff_kube::now());
        assert!(requests_removal(&deleted, old) && !requests_removal(&deleted, new));
        set_finalizers(&mut deleted, true);
        assert!(!requests_removal(&deleted, old), "another finalizer may keep the Node");

        node.metadata.annotations.as_mut().unwrap().insert(REMOVE.to_owned(), "True".to_owned());
        assert!(requests_removal(&node, old) && !requests_removal(&node, new));
        assert!(!requests_removal(&node, Membership::Unrelated));
        set_annotations(&mut node, Membership::Unjoined, false);
        assert_eq!([NAME, REMOVED_NAME].map(|key| node.annotation(key)), [None, Some("a-1")]);
        assert!(!requests_removal(&node, new));
        set_annotations(&mut node, new, false);
        assert_eq!([REMOVE, REMOVED_NAME].map(|key| node.annotation(key)), [Some("false"), None]);
    }

    #[test]
    fn the_condition_is_written_only_when_it_changes() {
        let member = pb::Member { is_learner: true, ..Default::default() };
        let learner = Membership::Member { name: "a-1", member: &member, is_reachable: true };
        let mut node = Node::default();
        set_condition(&mut node, Membership::Unjoined);
        assert_eq!(node, Node::default());
        set_condition(&mut node, learner);
        let condition = &mut node.status.as_mut().unwrap().conditions.as_mut().unwrap()[0];
        assert_eq!(
            (condition.status.as_str(), condition.reason.as_deref()),
            ("False", Some("MemberIsLearner"))
        );
        condition.last_heartbeat_time = Some(skiff_kube::time(1));
        let before = node.clone();
        set_condition(&mut node, learner);
        assert_eq!(node, before);
        set_condition(&mut node, Membership::Unrelated);
        assert_eq!(node.status.unwrap().conditions, None);
    }
}
