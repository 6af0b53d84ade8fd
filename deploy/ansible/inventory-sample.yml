---
k3s_cluster:
  children:
    server:
      hosts:
        192.0.2.11:
        192.0.2.12:
        192.0.2.13:
    agent:
      hosts:
        192.0.2.21:
  vars:
    ansible_user: debian
    # The files of a release. Or set skiff_mirror, a URL with the same files below it.
    airgap_dir: ./release
    server_config_yaml: |
      secrets-encryption: true
