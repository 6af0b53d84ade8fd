---
# k3s-ansible's variables, under their own names.
server_group: server # noqa: var-naming[no-role-prefix]
agent_group: agent # noqa: var-naming[no-role-prefix]
api_port: 6443 # noqa: var-naming[no-role-prefix]
systemd_dir: /etc/systemd/system # noqa: var-naming[no-role-prefix]
manage_firewall: true # noqa: var-naming[no-role-prefix]
user_kubectl: true # noqa: var-naming[no-role-prefix]
kubeconfig: ~/.kube/config.new # noqa: var-naming[no-role-prefix]
cluster_context: k3s-ansible # noqa: var-naming[no-role-prefix]

skiff_disable_swap: false
skiff_allow_k3s: false
# Seconds to wait for a node, or the cluster, to become healthy.
skiff_timeout: 300
# Servers and nodes that are known to be gone or faulty, for `skiff status --ignore`.
skiff_ignore: []
