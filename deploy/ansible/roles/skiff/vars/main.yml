---
skiff_state_dir: /var/lib/skiff-ansible
skiff_servers: "{{ groups[server_group] | default([]) }}"
skiff_is_server: "{{ inventory_hostname in skiff_servers }}"
skiff_service: "{{ 'skiff' if skiff_is_server else 'skiff-agent' }}"
skiff_arch: >-
  {{ {'x86_64': 'amd64', 'aarch64': 'arm64', 'armv7l': 'armhf', 'armv8l': 'armhf'}.get(ansible_facts.architecture, '') }}
skiff_archive: skiff-{{ skiff_arch }}.tar.gz
skiff_sums: sha256sum-{{ skiff_arch }}.txt
skiff_user: "{{ ansible_user | default('root') }}"
skiff_search_path: ["{{ playbook_dir }}", "{{ inventory_dir | default('.') }}", "."]
skiff_airgap_dir: "{{ airgap_dir | skiff.orchestration.local_path(skiff_search_path) }}"
skiff_mirror_url: >-
  {{ skiff_mirror | regex_replace('/+$', '') }}{{ ('/' ~ skiff_settings.version | urlencode) if skiff_settings.version else '' }}

skiff_variables:
  - api_port
  - k3s_version
  - k3s_server_location
  - extra_server_args
  - extra_agent_args
  - server_config_yaml
  - agent_config_yaml
  - registries_config_yaml
  - extra_service_envs
  - extra_install_envs
  - use_external_database
  - systemd_dir
  - cluster_cidr
  - service_cidr
  - skiff_version

# The servers that have been part of the cluster. The first of them, or else the first of all, is the one to join.
skiff_members: >-
  {{ skiff_servers | map('extract', hostvars) | selectattr('skiff_host', 'defined')
     | selectattr('skiff_host.member') | map(attribute='inventory_hostname') }}
skiff_first_unseen: "{{ hostvars[skiff_servers[0]].skiff_host is undefined }}"
skiff_seed: "{{ skiff_servers[0] if skiff_first_unseen or not skiff_members else skiff_members[0] }}"
skiff_endpoint: "{{ api_endpoint | default(hostvars[skiff_servers[0]].ansible_host | default(skiff_servers[0])) }}"
# The endpoint is usually the first server, which cannot join itself when it is replaced.
skiff_join_host: >-
  {{ hostvars[skiff_seed].ansible_host | default(skiff_seed) if inventory_hostname == skiff_servers[0] else skiff_endpoint }}

skiff_status: >-
  {{ [skiff_settings.bin_dir ~ '/skiff', 'status', '--data-dir', skiff_settings.data_dir]
     + ([] if skiff_is_server else ['--server', skiff_endpoint | skiff.orchestration.url(api_port)])
     + skiff_ignore | map('regex_replace', '^', '--ignore=') }}
skiff_pod_network: "{{ hostvars[skiff_seed].skiff_settings.pod_network | default(skiff_settings.pod_network) }}"
skiff_health_areas: "{{ 'servers,datastore' if skiff_is_server else 'nodes' if skiff_pod_network else 'certificates' }}"
