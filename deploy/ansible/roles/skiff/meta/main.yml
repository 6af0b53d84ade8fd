---
galaxy_info:
  author: The Skiff authors
  description: The steps of the collection's playbooks.
  license: Apache-2.0
  min_ansible_version: "2.19"
