---
# After a batch of agents with an unreachable one, ansible-core still starts the next batch.
- name: Stop once a host of this role has dropped out
  ansible.builtin.fail:
    msg: "Unreachable or failed: {{ ansible_play_hosts_all | difference(ansible_play_hosts) | join(', ') }}"
  when: ansible_play_hosts | length < ansible_play_hosts_all | length

- name: Read the token of the first server
  ansible.builtin.slurp:
    src: "{{ hostvars[skiff_seed].skiff_settings.data_dir | default(skiff_settings.data_dir) }}/server/token"
  delegate_to: "{{ skiff_seed }}"
  register: skiff_seed_token
  no_log: true
  when:
    - not token | default('', true) and not skiff_settings.own_token and inventory_hostname != skiff_seed
    - not ansible_check_mode or skiff_members | length > 0 or skiff_first_unseen

- name: Compare the node with the inventory
  ansible.builtin.set_fact:
    skiff_plan: >-
      {{ skiff_settings | skiff.orchestration.plan(
           skiff_host, skiff_release, skiff_endpoint,
           '' if inventory_hostname == skiff_seed else skiff_join_host | skiff.orchestration.url(api_port),
           token | default(skiff_seed_token.content | default('') | b64decode, true) | string) }}
  no_log: true

- name: Install and start the node
  ansible.builtin.include_tasks: apply.yml
  when: skiff_plan.restart
