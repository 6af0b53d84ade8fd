//! What each of Kubernetes' own signers signs.

use skiff_apiserver::signing::{CLIENT, KUBELET_CLIENT, KUBELET_SERVING, LEGACY, Requested};

use super::Authority;

/// Keys may always be used so.
const KEY_USAGES: [&str; 2] = ["digital signature", "key encipherment"];

/// By whom a signer certifies; `None` where it is not one of ours.
pub(super) fn authority(signer: &str) -> Option<Authority> {
    match signer {
        CLIENT | KUBELET_CLIENT => Some(Authority::Clients),
        KUBELET_SERVING | LEGACY => Some(Authority::Servers),
        _ => None,
    }
}

/// Whether a signer certifies this; `None` where it is not one of ours.
pub(super) fn check(signer: &str, asked: &Requested, usages: &[String]) -> Option<Result<(), String>> {
    let purpose = match signer {
        CLIENT | KUBELET_CLIENT => "client auth",
        KUBELET_SERVING => "server auth",
        LEGACY => return Some(Ok(())),
        _ => return None,
    };
    let is_known = |usage: &String| usage == purpose || KEY_USAGES.contains(&usage.as_str());
    if !usages.iter().all(is_known) || !usages.iter().any(|usage| usage == purpose) {
        let known = KEY_USAGES.join(", ");
        return Some(Err(format!("usages must be {purpose:?}, and may be {known}")));
    }
    if signer == CLIENT {
        return Some(Ok(()));
    }
    let is_node = asked.name.strip_prefix("system:node:").is_some_and(|node| !node.is_empty());
    let problem = if !is_node {
        "the common name must begin with \"system:node:\""
    } else if asked.groups != ["system:nodes"] {
        "the organization must be \"system:nodes\""
    } else if asked.others > 0 {
        "there must be no mail address and no URI"
    } else if signer == KUBELET_CLIENT && asked.hosts > 0 {
        "there must be no DNS name and no address"
    } else if signer == KUBELET_SERVING && asked.hosts == 0 {
        "there must be a DNS name or an address"
    } else {
        return Some(Ok(()));
    };
    Some(Err(problem.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_signer_has_its_rules() {
        let node = Requested {
            name: "system:node:a".into(),
            groups: vec!["system:nodes".into()],
            ..Requested::default()
        };
        let serving = Requested { hosts: 1, ..node.clone() };
        let user =
            Requested { name: "jane".into(), groups: vec!["a".into(), "b".into()], ..Requested::default() };
        let signs = |signer, asked: &Requested, usages: &[&str]| {
            let usages: Vec<String> = usages.iter().map(|usage| (*usage).to_owned()).collect();
            check(signer, asked, &usages).unwrap().is_ok()
        };
        assert!(signs(CLIENT, &user, &["client auth"]));
        assert!(
            !signs(CLIENT, &user, &["client auth", "server auth"])
                && !signs(CLIENT, &user, &["digital signature"])
        );
        assert!(signs(KUBELET_CLIENT, &node, &["client auth", "digital signature"]));
        assert!(
            !signs(KUBELET_CLIENT, &user, &["client auth"])
                && !signs(KUBELET_CLIENT, &serving, &["client auth"])
        );
        assert!(
            signs(KUBELET_SERVING, &serving, &["server auth"])
                && !signs(KUBELET_SERVING, &node, &["server auth"])
        );
        assert_eq!(check("example.com/mine", &user, &[]), None);
    }
}
