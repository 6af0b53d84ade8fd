---
# First, since a run that follows a failed one cannot tell that this was a server.
- name: Remove the kubeconfig of ansible_user
  ansible.builtin.command:
    argv: [sh, -es]
    stdin: |
      home=$(getent passwd {{ skiff_user | quote }} | cut -d : -f 6)
      rm -rf "${home:?}/.kube/config" "$home/.kube/cache"
      rmdir "$home/.kube" 2> /dev/null || true
    removes: "{{ skiff_state_dir }}"
  when: skiff_is_server and skiff_host.member and user_kubectl | bool

- name: Run the uninstall script
  ansible.builtin.command:
    argv: ["{{ skiff_settings.bin_dir }}/{{ item }}-uninstall.sh"]
    removes: "{{ skiff_settings.bin_dir }}/{{ item }}-uninstall.sh"
  loop: [skiff, skiff-agent]

- name: Remove the firewall rules
  ansible.builtin.command:
    argv: [sh, -s, remove, "{{ skiff_state_dir }}/firewall"]
    stdin: "{{ lookup('ansible.builtin.file', 'firewall.sh') }}"
    removes: "{{ skiff_state_dir }}/firewall"

- name: Remove the lines in ~/.bashrc
  ansible.builtin.blockinfile:
    path: ~{{ skiff_user }}/.bashrc
    marker: "# {mark} skiff.orchestration"
    state: absent
  register: skiff_bashrc
  # 257: there is no such file.
  failed_when: skiff_bashrc is failed and skiff_bashrc.rc | default(0) != 257
  when: skiff_is_server

- name: Remove the volumes, images and manifests
  ansible.builtin.command:
    argv: [sh, -s, "{{ skiff_settings.data_dir }}"]
    stdin: "{{ lookup('ansible.builtin.file', 'remove-data.sh') }}"
    removes: "{{ skiff_state_dir }}"
  when: not skiff_host.k3s

# The state directory tells that the playbooks were here, also if the installation never finished; it goes last.
- name: Remove the remaining files
  ansible.builtin.command:
    argv: [sh, -es]
    stdin: |
      data={{ skiff_settings.data_dir | quote }}
      [ -L "$data/node" ] || [ ! -f "$data/node/password" ] || rm -f "$data/node/password" "$data/node/id"
      rmdir "$data/node" "$data/agent" "$data/server" "$data" /var/lib/cni/results /var/lib/cni 2> /dev/null || true
      for folder in {{ systemd_dir | quote }}/skiff.service.d {{ systemd_dir | quote }}/skiff-agent.service.d; do
        rm -f "$folder/environment.conf"
        rmdir "$folder" 2> /dev/null || true
      done
      grep -q ' /etc/skiff[ /]' /proc/self/mounts || rm -rf /etc/skiff
      rm -rf /etc/modules-load.d/skiff.conf {{ skiff_state_dir }}
    removes: "{{ skiff_state_dir }}"
