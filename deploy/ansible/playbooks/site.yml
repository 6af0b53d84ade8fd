---
# ansible-core ends a run when as many hosts have dropped out as a batch has, but any_errors_fatal counts an
# unreachable host twice. So plays with `serial: 1` must not set it, and the others also need max_fail_percentage.
- name: Prepare the hosts
  hosts: k3s_cluster
  become: true
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  vars:
    ansible_pipelining: true
  tasks:
    - name: Inspect the hosts
      ansible.builtin.import_role:
        name: skiff.orchestration.skiff
        tasks_from: inspect
      tags: [always]

    - name: Check the hosts
      ansible.builtin.import_role:
        name: skiff.orchestration.skiff
        tasks_from: check

    - name: Prepare the hosts
      ansible.builtin.import_role:
        name: skiff.orchestration.skiff
        tasks_from: prepare

# Servers that are down start together, since none may be ready without the others.
- name: Start the servers that are not running
  hosts: k3s_cluster:&skiff_server
  become: true
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  vars:
    ansible_pipelining: true
  tasks:
    - name: Start the first server of a new cluster
      ansible.builtin.import_role:
        name: skiff.orchestration.skiff
        tasks_from: node
      when: inventory_hostname == skiff_seed and not skiff_host.member

    - name: Start the other servers
      ansible.builtin.import_role:
        name: skiff.orchestration.skiff
        tasks_from: node
      when: not skiff_host.running and (inventory_hostname != skiff_seed or skiff_host.member)

- name: Update the running servers, one at a time
  hosts: k3s_cluster:&skiff_server
  become: true
  gather_facts: false
  serial: 1
  vars:
    ansible_pipelining: true
  tasks:
    - name: Update the server
      ansible.builtin.import_role:
        name: skiff.orchestration.skiff
        tasks_from: node
      when: skiff_host.running

- name: Set up one agent, then the others
  hosts: k3s_cluster:&skiff_agent
  become: true
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  serial: [1, 50]
  vars:
    ansible_pipelining: true
  tasks:
    - name: Set up the agent
      ansible.builtin.import_role:
        name: skiff.orchestration.skiff
        tasks_from: node

- name: Set up kubectl
  hosts: k3s_cluster:&skiff_server
  become: true
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  vars:
    ansible_pipelining: true
  tasks:
    - name: Hand out the kubeconfig
      ansible.builtin.import_role:
        name: skiff.orchestration.skiff
        tasks_from: kubeconfig
      tags: [kubeconfig]
