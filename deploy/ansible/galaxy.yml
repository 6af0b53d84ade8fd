---
namespace: skiff
name: orchestration
version: 1.0.0
readme: README.md
authors: [The Skiff authors]
description: Installs, upgrades, reboots and removes Skiff clusters, from an inventory of k3s-ansible.
license: [Apache-2.0]
tags: [infrastructure, linux, kubernetes]
# Galaxy's schema asks for one, and Skiff has no public address.
repository: ""
build_ignore: [.ansible, .ansible-lint, "*.tar.gz"]
