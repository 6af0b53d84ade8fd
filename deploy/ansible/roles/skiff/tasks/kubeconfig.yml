---
- name: Hand out the admin kubeconfig
  when: skiff_host.member or not ansible_check_mode
  vars:
    skiff_admin: "{{ skiff_admin_kubeconfig.content | b64decode }}"
    skiff_merge: "{{ kubeconfig == '~/.kube/config.new' }}"
  block:
    - name: Read the admin kubeconfig
      ansible.builtin.slurp:
        src: "{{ skiff_settings.data_dir }}/server/cred/admin.kubeconfig"
      register: skiff_admin_kubeconfig
      no_log: true

    - name: Set up kubectl for ansible_user
      when: user_kubectl | bool
      block:
        - name: Create ~/.kube on the server
          ansible.builtin.file:
            path: ~{{ skiff_user }}/.kube
            state: directory
            owner: "{{ skiff_user }}"
            mode: "0700"

        - name: Write ~/.kube/config on the server
          ansible.builtin.copy:
            dest: ~{{ skiff_user }}/.kube/config
            content: "{{ skiff_admin }}"
            owner: "{{ skiff_user }}"
            mode: "0600"
          diff: false
          no_log: true

        - name: Add KUBECONFIG and completion to ~/.bashrc
          ansible.builtin.blockinfile:
            path: ~{{ skiff_user }}/.bashrc
            marker: "# {mark} skiff.orchestration"
            block: |
              export KUBECONFIG=~/.kube/config
              source <(skiff completion bash)
              source <(skiff kubectl completion bash)
          register: skiff_bashrc
          # 257: there is no such file.
          failed_when: skiff_bashrc is failed and skiff_bashrc.rc | default(0) != 257

    - name: Write the kubeconfig of the control node
      when: inventory_hostname == ansible_play_hosts[0]
      delegate_to: localhost
      vars:
        ansible_become: false
      block:
        - name: Create the directory of the kubeconfig
          ansible.builtin.command:
            argv: [mkdir, -p, -m, "700", "{{ kubeconfig | expanduser | realpath | dirname }}"]
            creates: "{{ kubeconfig | expanduser | realpath | dirname }}"

        - name: Write the kubeconfig, and merge it into ~/.kube/config
          ansible.builtin.copy:
            dest: "{{ item | expanduser | realpath }}"
            content: >-
              {{ skiff_admin | skiff.orchestration.kubeconfig(
                   cluster_context, skiff_endpoint | skiff.orchestration.url(api_port),
                   lookup('ansible.builtin.file', item | expanduser, rstrip=false)
                   if item != kubeconfig and item | expanduser is file else '') }}
            mode: "0600"
          loop: "{{ [kubeconfig] + (['~/.kube/config'] if skiff_merge else []) }}"
          diff: false
          no_log: true
